// Small helpers for the page: guest names, avatars, the connection status and the invite button.
// None of them touches the network.
import type { HandleState, Room } from 'waypost'

/** Returns the element that matches a selector, and throws if there is none. */
export function $<Type extends Element = HTMLElement>(
  selector: string,
  parent: ParentNode = document,
): Type {
  const element = parent.querySelector<Type>(selector)
  if (element === null) {
    throw new Error(`The page has no ${selector}.`)
  }

  return element
}

/**
 * Creates an element. Strings become text and never HTML, so it is safe to pass what a peer has
 * sent.
 */
export function el<Tag extends keyof HTMLElementTagNameMap>(
  tag: Tag,
  className: string,
  ...children: (Node | string)[]
) {
  const element = Object.assign(document.createElement(tag), { className })
  element.append(...children)
  return element
}

const MOODS = [
  'Brave',
  'Calm',
  'Clever',
  'Curious',
  'Happy',
  'Jolly',
  'Lucky',
  'Quick',
  'Sunny',
  'Witty',
]
const ANIMALS = {
  Fox: '🦊',
  Frog: '🐸',
  Koala: '🐨',
  Lion: '🦁',
  Owl: '🦉',
  Panda: '🐼',
  Whale: '🐳',
}
const COLORS = ['#1971c2', '#c2255c', '#6741d9', '#0b7285', '#c2410c', '#087f5b', '#9c36b5']

/** Returns a name such as "Curious Fox", which this tab keeps across reloads. */
export function guestName(): string {
  const pick = (words: string[]) => words[Math.floor(Math.random() * words.length)]
  return remember(sessionStorage, 'guest', `${pick(MOODS)} ${pick(Object.keys(ANIMALS))}`)
}

/** Returns the stored value, or else stores this one. A full storage only makes us forget it. */
function remember(storage: Storage, key: string, value: string): string {
  try {
    storage[key] ??= value
    return storage[key]
  } catch {
    return value
  }
}

/**
 * Derives a color and a face from a name, so that all peers agree on them. A peer can send anything
 * as its name.
 */
export function lookOf(given: unknown) {
  const name = typeof given === 'string' && given.trim() ? given.trim().slice(0, 30) : 'Guest'
  const animal = Object.keys(ANIMALS).findIndex((word) => name.endsWith(` ${word}`))
  const hash = [...name].reduce((sum, letter) => sum + letter.charCodeAt(0), 0)
  const color = COLORS[hash % COLORS.length] as string

  return { name, color, face: Object.values(ANIMALS)[animal] ?? ([...name][0] as string) }
}

export function avatar(given: unknown): HTMLElement {
  const { name, color, face } = lookOf(given)
  const element = Object.assign(el('span', 'avatar', face), {
    title: name,
    role: 'img',
    ariaLabel: name,
  })

  element.style.backgroundColor = color
  return element
}

/** Keeps the list of people up to date. It includes you, also before you have joined. */
export function showPeopleIn(room: Room<{ name: string }>): void {
  const render = () => {
    const presences = [room.presence, ...room.peers.map(({ presence }) => presence)]
    $('#people').replaceChildren(
      ...presences.slice(0, 4).map(({ name }) => avatar(name)),
      el('small', '', `${presences.length} here`),
    )
  }

  room.on('change', render)
  render()
}

export const STATUS: Record<HandleState, string> = {
  loading: 'Connecting…',
  online: 'Online',
  offline: 'Offline',
  closed: 'Disconnected',
}

export function showStatus(state: HandleState, error?: Error): void {
  Object.assign($('#status'), { className: `status ${state}`, textContent: STATUS[state] })
  showError(error)

  // In any other state, the client keeps trying by itself.
  if (state === 'closed' && error) {
    $('#error').append(
      Object.assign(el('button', '', 'Reload'), { onclick: () => location.reload() }),
    )
  }
}

/** Shows an error above the page. Without one, it clears the previous error. */
export function showError(error?: Error): void {
  $('#error').replaceChildren(...(error ? [el('span', 'grow sentence', error.message)] : []))
}

/**
 * Returns the random secret after the # in the page's address, and creates one if there is none.
 * The browser remembers its own secret, so a second tab gets the same one.
 */
export function secretInUrl(): string {
  // A document opens fastest if its password is a UUID, but only secure pages can generate one.
  const secret = isSecureContext
    ? crypto.randomUUID()
    : crypto.getRandomValues(new Uint32Array(4)).join('-')
  history.replaceState(null, '', location.hash || `#${remember(localStorage, 'secret', secret)}`)
  window.onhashchange = () => location.reload()

  return location.hash.slice(1)
}

/** Handles a click on an invite button, by copying the page's address. */
export async function copyLink({
  currentTarget,
}: {
  currentTarget: EventTarget | null
}): Promise<void> {
  const button = currentTarget as HTMLElement
  try {
    await navigator.clipboard.writeText(location.href)
  } catch {
    // The clipboard needs HTTPS and the user's permission.
    prompt('Copy this link:', location.href)
    return
  }

  button.dataset.label ??= button.textContent
  button.textContent = 'Copied'
  setTimeout(() => button.replaceChildren(button.dataset.label ?? ''), 2000)
}
