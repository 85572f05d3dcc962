// Keys and values are bytes, and JSON has them in base64. Here they are strings with one letter for
// each byte: they can be cut and compared like text, and their order is the cluster's. Only what is
// shown and typed is Unicode.

const decoder = new TextDecoder('utf-8', { fatal: true });
const encoder = new TextEncoder();

/** @param {string | undefined} base64 */
export const fromBase64 = (base64) => atob(base64 ?? '');

/** @param {string} bytes */
export const toBase64 = (bytes) => btoa(bytes);

/** The bytes of a text that was typed. @param {string} text */
export const bytesOf = (text) => Array.from(encoder.encode(text), (byte) => String.fromCharCode(byte)).join('');

/** The text that these bytes are, or null if they are none. @param {string} bytes @returns {string | null} */
export function textOf(bytes) {
  try {
    const text = decoder.decode(Uint8Array.from(bytes, (letter) => letter.charCodeAt(0)));
    // Control characters but tabs and ends of lines.
    return /[\0-\x08\x0b\x0c\x0e-\x1f\x7f]/.test(text) ? null : text;
  } catch {
    return null;
  }
}

/** Something to show for any bytes. @param {string} bytes */
export const shown = (bytes) => textOf(bytes) ?? bytes.replace(/[^ -~]/g, (letter) => `\\x${letter.charCodeAt(0).toString(16).padStart(2, '0')}`);

/** The end of the range of all keys that begin like this; null if it has none. @param {string} prefix @returns {string | null} */
export function endOf(prefix) {
  const kept = prefix.replace(/\xff+$/, '');
  return kept ? kept.slice(0, -1) + String.fromCharCode(kept.charCodeAt(kept.length - 1) + 1) : null;
}

/** Ids are numbers of 64 bits, which tools print in hexadecimal. @param {string} decimal */
export const hex = (decimal) => BigInt.asUintN(64, BigInt(decimal)).toString(16);

/** @param {number} bytes */
export function size(bytes) {
  const step = Math.min(4, Math.floor(Math.log2(Math.max(bytes, 1)) / 10));
  const number = bytes / 1024 ** step;
  return `${number >= 10 || step === 0 ? Math.round(number) : number.toFixed(1)} ${['B', 'KiB', 'MiB', 'GiB', 'TiB'][step]}`;
}

/** @param {number} number */
export const count = (number) => Math.round(number).toLocaleString('en');

/** One of something, or many. @param {number} number @param {string} one @param {string} [many] */
export const of = (number, one, many = `${one}s`) => `${count(number)} ${number === 1 ? one : many}`;

/** @param {number} ms */
export const duration = (ms) => (ms < 10 ? `${ms.toFixed(1)} ms` : ms < 1000 ? `${Math.round(ms)} ms` : `${(ms / 1000).toFixed(1)} s`);
