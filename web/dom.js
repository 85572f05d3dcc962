// DOM helpers that create an element in one expression, and update it only when a value changes.

const SVG = 'http://www.w3.org/2000/svg';

/**
 * @typedef {Node | string | null | false} Child
 * @typedef {Record<string, any>} Attributes The attributes of an element. A name that begins with
 *   `on` adds an event listener. Other attributes are omitted if they are `false` or `null`.
 */

/**
 * Adds attributes, event listeners and children to an element, and returns it.
 * @param {Element} element
 * @param {Attributes} attributes
 * @param {Child[]} children
 */
function fill(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) {
    if (name.startsWith('on')) element.addEventListener(name.slice(2), value);
    else if (value === true) element.setAttribute(name, '');
    else if (value !== false && value !== null) element.setAttribute(name, String(value));
  }
  element.append(...children.filter((child) => child !== null && child !== false).map((child) => /** @type {Node} */ (child)));
  return element;
}

/**
 * Creates an HTML element.
 * @param {string} tag
 * @param {Attributes} [attributes]
 * @param {...Child} children
 * @returns {any}
 */
export function html(tag, attributes = {}, ...children) {
  return fill(document.createElement(tag), attributes, children);
}

/**
 * Creates an SVG element.
 * @param {string} tag
 * @param {Attributes} [attributes]
 * @param {...Child} children
 * @returns {any}
 */
export function svg(tag, attributes = {}, ...children) {
  return fill(document.createElementNS(SVG, tag), attributes, children);
}

/**
 * Sets the attributes whose values differ from the last call. The name `text` sets the text
 * content. Views call this on every frame, and most values do not change.
 * @param {any} element
 * @param {Record<string, string | number>} attributes
 */
export function set(element, attributes) {
  const known = (element.known ??= {});
  for (const name in attributes) {
    const value = attributes[name];
    if (known[name] === value) continue;
    known[name] = value;
    if (name === 'text') element.textContent = value;
    else element.setAttribute(name, value);
  }
}

/**
 * Creates a canvas that follows the size of its box and the screen's pixel ratio. `draw` receives
 * the context, and the size in CSS pixels.
 * @param {string} label
 * @param {(context: CanvasRenderingContext2D, width: number, height: number) => void} draw
 */
export function canvas(label, draw) {
  const element = html('canvas', { role: 'img', 'aria-label': label });
  const context = /** @type {CanvasRenderingContext2D} */ (element.getContext('2d'));
  let [width, height] = [0, 0];
  const redraw = () => {
    if (!width || !height) return;
    const scale = devicePixelRatio || 1;
    const [w, h] = [Math.round(width * scale), Math.round(height * scale)];
    if (element.width !== w || element.height !== h) [element.width, element.height] = [w, h];
    context.setTransform(scale, 0, 0, scale, 0, 0);
    context.clearRect(0, 0, width, height);
    draw(context, width, height);
  };
  new ResizeObserver(([entry]) => {
    ({ width, height } = entry.contentRect);
    redraw();
  }).observe(element);
  return { element, redraw };
}
