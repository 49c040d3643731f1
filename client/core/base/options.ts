// Validates the arguments of public calls. Misuse throws at once, with an error that names the
// argument. Unknown options are rejected, because ignoring a misspelt one would hide the mistake.

import { isNetworkName } from '../../../protocol/core/base/names.ts'
import type { CallOptions } from '../api.ts'
import { TIMER_MAX_MS } from './clock.ts'

/**
 * Rejects unknown options, and validates `to`, `timeoutMs` and `signal`, which mean the same in all
 * calls. `what` is the name of the call, with which each error message begins.
 */
export function checkOptions(
  what: string,
  options: unknown,
  known: readonly string[],
  timeoutMaxMs = TIMER_MAX_MS,
): void {
  if (options === undefined) {
    return
  }

  if (typeof options !== 'object' || options === null) {
    throw new TypeError(`${what}: options must be an object`)
  }

  for (const name of Object.keys(options)) {
    if (!known.includes(name)) {
      refuseUnknown(`${what}: unknown option`, name, known)
    }
  }

  const { timeoutMs, signal, to } = options as CallOptions & { readonly to?: unknown }

  // Leaving `to` out sends to everyone. An explicit `to: undefined` usually means that the
  // application's search for a peer has failed, and that message must not be broadcast.
  if ('to' in options && (to === undefined || to === null)) {
    throw new TypeError(`${what}: \`to\` is ${to}; name a peer, or leave \`to\` out`)
  }

  checkDuration(`${what}: timeoutMs`, timeoutMs, timeoutMaxMs)

  if (signal !== undefined && !(signal instanceof AbortSignal)) {
    throw new TypeError(`${what}: signal must be an AbortSignal`)
  }
}

/**
 * Throws a TypeError that lists the known words, and suggests the one that shares the longest
 * prefix with `word`, if any does.
 */
export function refuseUnknown(problem: string, word: string, known: readonly string[]): never {
  const commonPrefixLength = (other: string) => {
    let length = 0
    while (length < word.length && other[length] === word[length]) {
      length++
    }

    return length
  }

  const [nearest = ''] = [...known].sort((a, b) => commonPrefixLength(b) - commonPrefixLength(a))
  const suggestion = commonPrefixLength(nearest) > 0 ? ` Did you mean '${nearest}'?` : ''

  throw new TypeError(`${problem} '${word}'.${suggestion} Known: ${known.join(', ')}`)
}

export function checkDuration(what: string, ms: number | undefined, maxMs: number): void {
  if (ms === undefined) {
    return
  }

  if (typeof ms !== 'number' || Number.isNaN(ms)) {
    throw new TypeError(`${what} must be a number of milliseconds`)
  }

  if (ms <= 0 || ms > maxMs) {
    throw new RangeError(`${what} must be more than 0 and at most ${maxMs}`)
  }
}

export function checkChoice(what: string, choice: unknown, choices: readonly string[]): void {
  if (!choices.includes(choice as string)) {
    refuseUnknown(`${what} cannot be`, String(choice), choices)
  }
}

export function checkNetwork(what: string, network: string): void {
  if (typeof network !== 'string') {
    throw new TypeError(`${what}: network must be a string`)
  }

  if (!isNetworkName(network)) {
    throw new RangeError(`${what}: network is not well formed: ${JSON.stringify(network)}`)
  }
}

export function parseEdgeUrl(what: string, edge: string): URL {
  // In a browser, the edge's URL may be relative to the page.
  const base = globalThis.location?.href
  if (edge === undefined || !URL.canParse(edge, base)) {
    const hint = base ? '' : ' (only a page can use a relative one)'
    throw new TypeError(`${what}: the edge must be a URL, not ${JSON.stringify(edge)}${hint}`)
  }

  const url = new URL(edge, base)

  if (url.protocol !== 'https:' && url.protocol !== 'http:') {
    throw new TypeError(`${what}: the edge must be an https: or http: URL`)
  }

  if (url.username !== '' || url.password !== '') {
    throw new TypeError(`${what}: the edge's URL must not contain a user name or password`)
  }

  if (!url.pathname.endsWith('/')) {
    url.pathname += '/'
  }

  url.search = ''
  url.hash = ''
  return url
}
