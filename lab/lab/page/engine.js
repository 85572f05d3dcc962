// The engine in the browser itself, for a directory without a server: `lab/lab/wasm`, on a thread
// of its own.

/** What the worker runs. It is passed as text, so it uses nothing else of this file. */
function work() {
  /** @type {Promise<WebAssembly.Module>} */
  let compiled;
  onmessage = async ({ data, ports: [reply] }) => {
    if (!reply) return void (compiled = WebAssembly.compile(Uint8Array.from(atob(data), (letter) => letter.charCodeAt(0))));
    try {
      // An instance for each question: it never gives memory back, and cannot go on after a panic.
      const { memory, tenure_buffer, tenure_ask } = /** @type {any} */ ((await WebAssembly.instantiate(await compiled)).exports);
      const buffer = (/** @type {number} */ length) => {
        // First of all, since the memory may grow.
        const at = tenure_buffer(length) >>> 0;
        return new Uint8Array(memory.buffer, at, length);
      };
      const question = new TextEncoder().encode(data);
      buffer(question.length).set(question);
      reply.postMessage(new TextDecoder().decode(buffer(tenure_ask())));
    } catch (error) {
      reply.postMessage(JSON.stringify({ Err: `The engine has failed (${error}). “tenure lab” plays the same link, and says why.` }));
    }
  };
}

export class Engine {
  /** @param {string} code The module, in base64. */
  constructor(code) {
    // A page that was opened from a disk may start no worker from a file.
    this.worker = new Worker(URL.createObjectURL(new Blob([`(${work})()`], { type: 'text/javascript' })));
    this.worker.postMessage(code);
  }

  /** Answers as the server of `tenure lab` does. @param {string} question @param {string} query */
  async ask(question, query) {
    const { port1, port2 } = new MessageChannel();
    this.worker.postMessage(JSON.stringify([question, [...new URLSearchParams(query)]]), [port2]);
    const answer = JSON.parse(await new Promise((answered) => (port1.onmessage = ({ data }) => answered(data))));
    port1.close();
    if ('Err' in answer) throw new Error(answer.Err);
    return answer.Ok;
  }
}
