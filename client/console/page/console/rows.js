// Keyed lists that update their elements in place, so that a redraw does not disturb the keyboard
// focus or the element under the pointer.

/**
 * @template T
 * @typedef {{element: HTMLElement, draw: (item: T) => void}} Row
 */

/** @template T */
export class Rows {
  /** @param {HTMLElement} element @param {(item: T) => Row<T>} make */
  constructor(element, make) {
    this.element = element;
    this.make = make;
    /** @type {Map<string, Row<T>>} */
    this.known = new Map();
  }

  /**
   * Updates the list to show `items`, in this order.
   * @param {[string, T][]} items Each item with a key that identifies it across redraws.
   */
  draw(items) {
    const before = this.known;
    this.known = new Map(items.map(([key, item]) => [key, before.get(key) ?? this.make(item)]));
    for (const [key, row] of before) if (!this.known.has(key)) row.element.remove();
    let place = this.element.firstElementChild;
    for (const [key, item] of items) {
      const row = /** @type {Row<T>} */ (this.known.get(key));
      row.draw(item);
      if (row.element === place) place = place.nextElementSibling;
      else this.element.insertBefore(row.element, place);
    }
  }
}
