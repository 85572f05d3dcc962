// Runs the laboratory's engine (`lab/lab/wasm`) in a web worker, for an exported site that has no
// server.

/** The worker's code. It is passed as source text, so it cannot use anything else in this file. */
function work() {
  /** @type {Promise<WebAssembly.Module>} */
  let compiled;
  onmessage = async ({ data, ports: [reply] }) => {
    if (!reply) return void (compiled = WebAssembly.compile(Uint8Array.from(atob(data), (letter) => letter.charCodeAt(0))));
    try {
      // Use a new instance for each query: an instance never releases memory, and is unusable after
      // a panic.
      const { memory, tenure_buffer, tenure_ask } = /** @type {any} */ ((await WebAssembly.instantiate(await compiled)).exports);
      const buffer = (/** @type {number} */ length) => {
        // Resize before reading `memory.buffer`, which is replaced when the memory grows.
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
  /** @param {string} code The WebAssembly module, in base64. */
  constructor(code) {
    // A page that was opened from disk cannot start a worker from a file, so use a blob URL.
    this.worker = new Worker(URL.createObjectURL(new Blob([`(${work})()`], { type: 'text/javascript' })));
    this.worker.postMessage(code);
  }

  /**
   * Executes a query in the worker, and returns the same response as the server of `tenure lab`.
   * @param {string} question
   * @param {string} query
   */
  async ask(question, query) {
    const { port1, port2 } = new MessageChannel();
    this.worker.postMessage(JSON.stringify([question, [...new URLSearchParams(query)]]), [port2]);
    const answer = JSON.parse(await new Promise((answered) => (port1.onmessage = ({ data }) => answered(data))));
    port1.close();
    if ('Err' in answer) throw new Error(answer.Err);
    return answer.Ok;
  }
}
