// Maps the URL fragment to one of the dashboard's pages.

import { unlessThrown } from '../protocol/core/base/formats/parsing.ts'

/** What the shell passes to the `Page` component of each page. */
export interface PageProps {
  /** The decoded part of the URL fragment that follows the page's name. */
  readonly subpath: string
  /** A page stays mounted while another one is shown. It should not poll during that time. */
  readonly isVisible: boolean
}

export const PAGE_NAMES = [
  'try',
  'gossip',
  'dht',
  'network',
  'operations',
  'admin',
  'doctor',
] as const
export type PageName = (typeof PAGE_NAMES)[number]

export interface Route {
  readonly page: PageName
  readonly subpath: string
}

/** Parses a fragment such as `#network` or `#network/name`. Any other opens the playground. */
export function parseRoute(hash: string): Route {
  const [, name, subpath] = /^#([a-z]+)(?:\/(.*))?$/s.exec(hash) ?? []
  const page = PAGE_NAMES.find((known) => known === name)
  if (page !== undefined) {
    return { page, subpath: decodeIfValid(subpath ?? '') }
  }

  return { page: 'try', subpath: '' }
}

export const pageAddress = (page: PageName, subpath: string): string =>
  subpath === '' ? `#${page}` : `#${page}/${encodeURIComponent(subpath)}`

function decodeIfValid(text: string): string {
  return unlessThrown(() => decodeURIComponent(text)) ?? text
}
