// Turns what a program logs into something that a person can read.

import { create } from './dom.ts'

/** Ids, keys and addresses have at least this many characters without a space. */
const LONG_WORD = /([\w-]{40,})/
const SHORTENED_LENGTH = 8
/** This also ends a cycle. The browser's console has the whole value. */
const DEPTH_MAX = 3

/** The peers of one run, each with its name. A client gets its id only once it is ready. */
export type Names = Map<{ readonly id: string | undefined }, string>

/** Shows a known peer's id as its name, and shortens other long words. The tooltip has them whole. */
export function formatLine(values: readonly unknown[], names: Names): HTMLElement {
  const text = values.map((value) => (typeof value === 'string' ? value : inspect(value))).join(' ')

  // Splitting puts the matches at the odd positions.
  const parts = text.split(LONG_WORD).map((part, index) => {
    if (index % 2 === 0) {
      return part
    }

    const [, name] = [...names].find(([{ id }]) => id === part) ?? []
    const label = name ?? `${part.slice(0, SHORTENED_LENGTH)}…`
    return Object.assign(create('abbr', '', label), { title: part })
  })

  return create('div', '', ...parts)
}

/** Values come from a frame, so they are no instances of our `Error` or `Date`. */
function inspect(value: unknown, depth = 0): string {
  if (typeof value !== 'object' || value === null) {
    return typeof value === 'string' ? JSON.stringify(value) : String(value)
  }

  if ('stack' in value) {
    return 'hint' in value ? `${value}\n${value.hint}` : String(value)
  }

  if ('toLocaleTimeString' in value) {
    return value.toLocaleString()
  }

  if (ArrayBuffer.isView(value)) {
    return `(${value.byteLength} bytes)`
  }

  if (depth === DEPTH_MAX) {
    return '…'
  }

  if (Symbol.iterator in value) {
    const items = Array.from(value as Iterable<unknown>, (item) => inspect(item, depth + 1))
    return `[${items.join(', ')}]`
  }

  const fields = Object.entries(value).map(([key, field]) => `${key}: ${inspect(field, depth + 1)}`)
  return `{ ${fields.join(', ')} }`
}
