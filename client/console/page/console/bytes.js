// Conversions of keys and values, and the formatting of numbers.
//
// Keys and values are bytes, which JSON encodes in base64. The page holds them as byte strings,
// with one character per byte: these can be sliced and compared like text, and sort as in the
// cluster. Only displayed and typed text is Unicode.

const decoder = new TextDecoder('utf-8', { fatal: true });
const encoder = new TextEncoder();

/** @param {string | undefined} base64 */
export const fromBase64 = (base64) => atob(base64 ?? '');

/** @param {string} bytes */
export const toBase64 = (bytes) => btoa(bytes);

/** Encodes text in UTF-8, and returns it as a byte string. @param {string} text */
export const bytesOf = (text) => Array.from(encoder.encode(text), (byte) => String.fromCharCode(byte)).join('');

/**
 * Decodes a byte string as UTF-8. Returns null if it is invalid, or looks like binary data.
 * @param {string} bytes
 * @returns {string | null}
 */
export function textOf(bytes) {
  try {
    const text = decoder.decode(Uint8Array.from(bytes, (letter) => letter.charCodeAt(0)));
    // Control characters other than tabs and line endings indicate binary data.
    return /[\0-\x08\x0b\x0c\x0e-\x1f\x7f]/.test(text) ? null : text;
  } catch {
    return null;
  }
}

/**
 * Formats a byte string for display. In binary data, unprintable bytes are escaped as `\xNN`.
 * @param {string} bytes
 */
export const shown = (bytes) => textOf(bytes) ?? bytes.replace(/[^ -~]/g, (letter) => `\\x${letter.charCodeAt(0).toString(16).padStart(2, '0')}`);

/**
 * Formats a name for one line. Invisible characters are escaped too, since a line break or a
 * right-to-left override could make one name look like another.
 * @param {string} bytes
 */
export const label = (bytes) => shown(bytes).replace(/[\p{C}\p{Zl}\p{Zp}]/gu, (letter) => `\\u{${letter.codePointAt(0)?.toString(16)}}`);

/**
 * Returns the exclusive end of the range of all keys with this prefix, or null if the range is
 * unbounded.
 * @param {string} prefix
 * @returns {string | null}
 */
export function endOf(prefix) {
  const kept = prefix.replace(/\xff+$/, '');
  return kept ? kept.slice(0, -1) + String.fromCharCode(kept.charCodeAt(kept.length - 1) + 1) : null;
}

/**
 * Converts a 64-bit id from decimal to hexadecimal, as etcdctl prints it.
 * @param {string} decimal
 */
export const hex = (decimal) => BigInt.asUintN(64, BigInt(decimal)).toString(16);

/** Formats a number of bytes with a binary unit, such as `1.5 MiB`. @param {number} bytes */
export function size(bytes) {
  const step = Math.min(4, Math.floor(Math.log2(Math.max(bytes, 1)) / 10));
  const number = bytes / 1024 ** step;
  return `${number >= 10 || step === 0 ? Math.round(number) : number.toFixed(1)} ${['B', 'KiB', 'MiB', 'GiB', 'TiB'][step]}`;
}

/**
 * Formats a usage and its limit, such as `1.2 MB of 500 MB`. The cluster stores only the number of
 * bytes, so the units are decimal or binary, whichever gives the limit fewer digits.
 * @param {number} used
 * @param {number} limit
 */
export function sizeOfLimit(used, limit) {
  const scale = (/** @type {number} */ bytes, /** @type {number} */ base) => {
    const step = [4, 3, 2, 1].find((power) => bytes >= base ** power) ?? 0;
    return { number: bytes / base ** step, unit: (base === 1000 ? ['B', 'kB', 'MB', 'GB', 'TB'] : ['B', 'KiB', 'MiB', 'GiB', 'TiB'])[step] };
  };
  const digits = (/** @type {number} */ base) => String(scale(limit, base).number).length;
  const base = digits(1024) < digits(1000) ? 1024 : 1000;
  const usage = scale(Math.ceil(used), base);
  const max = scale(limit, base);
  return `${Number(usage.number.toFixed(usage.number < 10 ? 1 : 0))} ${usage.unit} of ${Number(max.number.toFixed(3))} ${max.unit}`;
}

/** Formats a number as an integer with thousands separators. @param {number} number */
export const count = (number) => Math.round(number).toLocaleString('en');

/**
 * Formats a count with its noun in the singular or plural, such as `1 key` or `2 keys`.
 * @param {number} number
 * @param {string} one
 * @param {string} [many]
 */
export const of = (number, one, many = `${one}s`) => `${count(number)} ${number === 1 ? one : many}`;

/** Formats a duration in milliseconds or seconds. @param {number} ms */
export const duration = (ms) => (ms < 10 ? `${ms.toFixed(1)} ms` : ms < 1000 ? `${Math.round(ms)} ms` : `${(ms / 1000).toFixed(1)} s`);
