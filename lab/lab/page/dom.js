// Elements in one expression, and text that is only touched when it changes.

const SVG = 'http://www.w3.org/2000/svg';

/**
 * @typedef {Node | string | null | false} Child
 * @typedef {Record<string, any>} Attributes Those that begin with `on` are listeners; others with `false` or `null` are left out.
 */

/**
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
 * An HTML element.
 * @param {string} tag
 * @param {Attributes} [attributes]
 * @param {...Child} children
 * @returns {any}
 */
export function html(tag, attributes = {}, ...children) {
  return fill(document.createElement(tag), attributes, children);
}

/**
 * An SVG element.
 * @param {string} tag
 * @param {Attributes} [attributes]
 * @param {...Child} children
 * @returns {any}
 */
export function svg(tag, attributes = {}, ...children) {
  return fill(document.createElementNS(SVG, tag), attributes, children);
}

/**
 * Sets attributes that have changed. Attributes of elements that are drawn sixty times a second rarely have.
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
 * A canvas that fills its box, sharp on every screen. `draw` gets the context and the size in CSS pixels.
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
