// Finds and creates elements.

export function find<Found extends Element = HTMLElement>(selector: string): Found {
  const found = document.querySelector<Found>(selector)
  if (found === null) {
    throw new Error(`The page has no ${selector}.`)
  }

  return found
}

export function create(tag: string, className = '', ...children: (Node | string)[]): HTMLElement {
  const element = Object.assign(document.createElement(tag), { className })
  element.append(...children)
  return element
}
