// DOM helpers. They insert strings as text only: the dashboard never parses markup.

/** Throws if the element is missing or has another type. */
export function find<E extends Element>(within: ParentNode, selector: string, kind: new () => E): E {
  const found = within.querySelector(selector)
  if (!(found instanceof kind)) throw new Error(`the page has no ${kind.name} at '${selector}'`)
  return found
}

export function make<Name extends keyof HTMLElementTagNameMap>(
  name: Name,
  attributes: Readonly<Record<string, string>> = {},
  ...content: (Node | string)[]
): HTMLElementTagNameMap[Name] {
  const element = document.createElement(name)
  for (const [attribute, value] of Object.entries(attributes)) element.setAttribute(attribute, value)
  element.append(...content)
  return element
}

/** Skips unchanged text, which keeps the selection and avoids a layout. */
export function setText(element: Element, text: string): void {
  if (element.textContent !== text) element.textContent = text
}

export function setDefinitions(
  list: HTMLElement,
  facts: readonly (readonly [term: string, value: string])[],
): void {
  facts.forEach(([term, value], at) => {
    const row = list.children[at] ?? list.appendChild(newFact())
    const [name, said] = row.children
    if (name !== undefined) setText(name, term)
    if (said !== undefined) setText(said, value)
  })
  while (list.children.length > facts.length) list.lastElementChild?.remove()
}

function newFact(): HTMLElement {
  const row = document.createElement('div')
  row.append(document.createElement('dt'), document.createElement('dd'))
  return row
}

export type Tone = 'good' | 'relay' | 'bad' | 'quiet'

/** A pill is a status label. Its colour and shape repeat the meaning of its text. */
export function setPill(pill: HTMLElement, tone: Tone, text: string): void {
  pill.dataset.tone = tone
  setText(pill, text)
}

const ANNOUNCED_FOR_MS = 5_000

/** Announces an event to screen readers. */
export function announce(text: string): void {
  const line = document.createElement('p')
  line.textContent = text
  find(document, '#announcer', HTMLElement).append(line)
  setTimeout(() => line.remove(), ANNOUNCED_FOR_MS)
}
