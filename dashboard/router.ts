// Maps the URL fragment to one of the dashboard's pages.

import { unlessThrown } from '../protocol/core/base/unless-thrown.ts'

export interface Page {
  /**
   * Called when the page is shown. `rest` is the decoded part of the URL fragment that follows the
   * page's name.
   */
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
 * `#network` and `#network/name` are pages. Any other fragment is the name of a room on the Try it
 * page. A room that has the same name as a page is addressed as `#try/network`, for example.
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
  // The percent-encoding may be invalid.
  return unlessThrown(() => decodeURIComponent(text)) ?? text
}
