// Redrawing without disturbing the reader. An element that would be drawn as before stays in the page, and so keeps its
// focus, its selected text, its scroll position and whatever the reader has opened in it.

const FOCUSABLE = "a, button, input, summary";

// The markup that each element had when it was drawn, before the reader changed it.
const drawnAs = new WeakMap();

/**
 * Like `parent.replaceChildren`, for elements. An element with `data-frame` stays if its successor has the same value, and
 * only its children are updated. Elements that are passed again each time must differ in their first markup. The
 * listeners of an element that stays must not depend on the data that it was drawn from.
 */
export function update(parent, ...children) {
  const focused = document.activeElement;
  const hadFocus = parent.contains(focused);
  const place = hadFocus ? [...parent.querySelectorAll(FOCUSABLE)].indexOf(focused) : -1;
  merge(parent, children.flat().filter(Boolean));
  if (!hadFocus || focused.isConnected) return;
  const controls = [...parent.querySelectorAll(FOCUSABLE)];
  const alike = controls.filter((control) => label(control) === label(focused));
  (alike.includes(controls[place]) ? controls[place] : alike[0])?.focus({ preventScroll: true });
}

// Numbers and marks are left out, because a count or a sort order may have changed.
const label = (element) => element.tagName + (element.ariaLabel ?? element.textContent).replaceAll(/\P{L}/gu, "");

const identity = (element) => element.dataset.frame ?? drawnAs.get(element);

function remember(element) {
  if (element.dataset.frame !== undefined) [...element.children].forEach(remember);
  else if (!drawnAs.has(element)) drawnAs.set(element, element.outerHTML);
}

function merge(parent, children) {
  children.forEach(remember);
  const old = Map.groupBy([...parent.children].reverse(), identity);
  const wanted = children.map((child) => {
    const kept = old.get(identity(child))?.pop() ?? child;
    if (kept !== child && child.dataset.frame !== undefined) merge(kept, [...child.children]);
    return kept;
  });
  const staying = new Set(wanted);
  const sections = new Map();
  for (const child of [...parent.childNodes].filter((one) => !staying.has(one))) {
    if (child.tagName === "DETAILS") sections.set(label(child.firstChild), child.open);
    child.remove();
  }
  let next = parent.firstChild;
  for (const child of wanted) {
    if (child.tagName === "DETAILS") child.open = sections.get(label(child.firstChild)) ?? child.open;
    // Moving an element would take its focus away.
    if (child === next) next = next.nextSibling;
    else parent.insertBefore(child, next);
  }
}
