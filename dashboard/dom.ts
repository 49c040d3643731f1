// DOM helpers. They insert strings as text only: the dashboard never parses markup.

type Attributes = Readonly<Record<string, string>>

/** Throws if the element is missing or has another type. */
export function find<E extends Element>(
  within: ParentNode,
  selector: string,
  kind: new () => E,
): E {
  const found = within.querySelector(selector)
  if (!(found instanceof kind)) throw new Error(`the page has no ${kind.name} at '${selector}'`)
  return found
}

export function make<Name extends keyof HTMLElementTagNameMap>(
  name: Name,
  attributes: Attributes = {},
  ...content: (Node | string)[]
): HTMLElementTagNameMap[Name] {
  const element = document.createElement(name)
  for (const [attribute, value] of Object.entries(attributes))
    element.setAttribute(attribute, value)
  element.append(...content)
  return element
}

/**
 * Sets an element's text only if it has changed, which preserves the selection and avoids a reflow.
 */
export function setText(element: Element, text: string): void {
  if (element.textContent !== text) element.textContent = text
}

/**
 * Replaces only the children that have changed, so that selected text and scroll positions survive
 * an update.
 */
export function setChildren(parent: Element, children: readonly Element[]): void {
  for (const [index, child] of children.entries()) {
    const current = parent.children[index]
    if (current === undefined) parent.append(child)
    else if (!current.isEqualNode(child)) current.replaceWith(child)
  }
  while (parent.children.length > children.length) parent.lastElementChild?.remove()
}

/**
 * Returns a section with a heading. `beside` is shown next to the heading, and `class` adds to the
 * section's classes.
 */
export function panel(
  {
    id,
    title,
    beside = [],
    class: classes = '',
  }: { id: string; title: string; beside?: Node[]; class?: string },
  ...content: Node[]
): HTMLElement {
  const head = make(
    'div',
    { class: 'panel-head' },
    make('h2', { id: `${id}-title` }, title),
    ...beside,
  )
  return make(
    'section',
    { id, class: `panel ${classes}`, 'aria-labelledby': `${id}-title` },
    head,
    ...content,
  )
}

export function button(
  text: string,
  onClick: () => void,
  attributes: Attributes = {},
): HTMLButtonElement {
  const element = make('button', { type: 'button', ...attributes }, text)
  element.addEventListener('click', onClick)
  return element
}

/**
 * Returns a button that asks for confirmation on the first click, and acts on the second. `target`
 * names what the button acts on, for screen readers.
 */
export function confirmButton(
  text: string,
  target: string,
  onConfirm: () => void,
): HTMLButtonElement {
  let isArmed = false
  const arm = (armed: boolean) => {
    isArmed = armed
    setText(element, armed ? 'Confirm' : text)
    element.setAttribute('aria-label', `${armed ? 'Confirm: ' : ''}${text} ${target}`)
  }
  const element = button(text, () => {
    if (isArmed) onConfirm()
    arm(!isArmed)
  })
  element.addEventListener('blur', () => arm(false))
  arm(false)
  return element
}

export function onSubmit(form: HTMLFormElement, submit: () => void): HTMLFormElement {
  form.addEventListener('submit', (event) => {
    event.preventDefault()
    submit()
  })
  return form
}

/** Attributes for inputs that take ids, names or tokens, which the browser must not correct. */
export const VERBATIM = { autocomplete: 'off', autocapitalize: 'none', spellcheck: 'false' }

export type Tone = 'good' | 'relay' | 'bad' | 'quiet'

/** Updates a status label. Its tone sets a colour and a shape that reinforce the text. */
export function setPill(pill: HTMLElement, tone: Tone, text: string): void {
  pill.dataset.tone = tone
  setText(pill, text)
}

const ANNOUNCED_FOR_MS = 5_000

/** Announces an event to screen readers. */
export function announce(text: string): void {
  const line = make('p', {}, text)
  find(document, '#announcer', HTMLElement).append(line)
  setTimeout(() => line.remove(), ANNOUNCED_FOR_MS)
}
