// Builds and updates elements. Strings always become text nodes, never markup.

function fill(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) {
    if (name.startsWith('on')) element[name] = value;
    else if (name === 'style') Object.assign(element.style, value);
    else if (value !== false && value != null) element.setAttribute(name, value === true ? '' : value);
  }
  for (const child of children.flat(Infinity)) {
    if (child !== false && child != null) element.append(child);
  }
  return element;
}

/** Creates an element of a name with classes, such as `p.muted`. A plain object before the children holds attributes. */
export function html(selector, ...children) {
  const [name, ...classes] = selector.split('.');
  const attributes = children[0]?.constructor === Object ? children.shift() : {};
  return fill(document.createElement(name), { class: classes.join(' ') || null, ...attributes }, children);
}

export function svg(name, attributes, ...children) {
  return fill(document.createElementNS('http://www.w3.org/2000/svg', name), attributes, children);
}

/** Gives an element new children, but keeps the nodes that can stay, and with them the focus and the selection. */
export function update(parent, ...children) {
  patchChildren(parent, html('div', children));
}

function patchChildren(parent, model) {
  const old = [...parent.childNodes];
  const wanted = [...model.childNodes];
  wanted.forEach((node, at) => (old[at] ? patch(old[at], node) : parent.append(node)));
  old.slice(wanted.length).forEach((node) => node.remove());
}

function patch(node, model) {
  // A button with another key is about another object, and must not inherit the focus or a click.
  if (node.nodeName !== model.nodeName || node.dataset?.key !== model.dataset?.key) {
    node.replaceWith(model);
  } else if (node.nodeType === Node.TEXT_NODE) {
    if (node.data !== model.data) node.data = model.data;
  } else {
    node.getAttributeNames().filter((name) => !model.hasAttribute(name)).forEach((name) => node.removeAttribute(name));
    for (const { name, value } of model.attributes) {
      if (name === 'style') node.style.cssText = value;
      else if (node.getAttribute(name) !== value) node.setAttribute(name, value);
    }
    node.onclick = model.onclick;
    patchChildren(node, model);
  }
}

export const button = (label, onclick, attributes) => html('button', { type: 'button', onclick, ...attributes }, label);
export const badge = (text, tone) => html(`span.badge.${tone}`, text);
export const empty = (...text) => html('p.empty', text);
export const subline = (...text) => html('div.subline', text);
export const bar = (share) => html('span.bar', html('span', { style: { width: `${Math.min(100, 100 * share || 0)}%` } }));

/** Creates links to the views of a page. A view is the rest of its fragment and a title. */
export function tabs(page, views, current) {
  return html('div.tabs', views.map(([view, title]) => html('a', { href: `#${page}/${view}`, 'aria-current': view === current && 'true' }, title)));
}

export function card(title, note, ...content) {
  return html('section.card', { 'aria-label': title }, html('header', html('h2', title), html('div.muted', note)), content);
}

/** Creates a table. A column is a title, a function from a row to its cell, and perhaps a class. */
export function table(columns, rows, textIfEmpty) {
  if (rows.length === 0 && textIfEmpty) return empty(textIfEmpty);
  return html('div.scroll', html('table',
    html('thead', html('tr', columns.map(([title, , kind]) => html('th', { scope: 'col', class: kind }, title)))),
    html('tbody', rows.map((row) => html('tr', columns.map(([, cell, kind]) => html('td', { class: kind }, cell(row))))))));
}

export function errorBox({ state, message, detail, hint, context }, place) {
  return html('div.callout.bad', { role: 'alert' },
    html('strong', message),
    [detail, hint, context].filter(Boolean).map((line) => html('p', line)),
    state && subline(`SQLSTATE ${state}`, place && ` · ${place}`));
}

/** Shows a modal dialog, and returns the element of its content. */
export function openDialog(title, ...content) {
  const body = html('div.stack.padded', content);
  const dialog = html('dialog', { 'aria-label': title, onclose: () => dialog.remove() },
    card(title, button('Close', () => dialog.close()), body));
  document.body.append(dialog);
  dialog.showModal();
  return body;
}
