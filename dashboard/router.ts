// Maps the URL fragment to one of the dashboard's pages.

export interface Page {
  /** Called when the page is shown. `rest` is the decoded address after the page's name. */
  show(rest: string): void
  /** Called when the user switches to another page. The page should stop polling. */
  hide(): void
}

export const PAGE_NAMES = ['try', 'network', 'operations', 'admin', 'doctor'] as const
export type PageName = (typeof PAGE_NAMES)[number]

export interface Route {
  readonly page: PageName
  readonly rest: string
}

/**
 * `#network` and `#network/name` are pages. Every other name is a room on the first page. A room with the name of a
 * page has the address `#try/network`.
 */
export function routeOf(hash: string): Route {
  const [, name, rest] = /^#([a-z]+)(?:\/(.*))?$/s.exec(hash) ?? []
  const page = PAGE_NAMES.find((each) => each === name)
  if (page !== undefined) return { page, rest: decoded(rest ?? '') }
  return { page: 'try', rest: decoded(hash.slice(1)) }
}

export const addressOf = (page: PageName, rest: string): string =>
  rest === '' ? `#${page}` : `#${page}/${encodeURIComponent(rest)}`

function decoded(text: string): string {
  try {
    return decodeURIComponent(text)
  } catch {
    return text // Invalid percent-encoding.
  }
}
