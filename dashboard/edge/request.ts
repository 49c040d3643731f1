// Requests to this edge, with their failures in words for the page.

import { duration } from '../format.ts'
import { sanitize } from '../untrusted-text.ts'
import { adminToken } from './admin-token.ts'
import { isRecord, numberOr, textOr } from './json.ts'

const ANSWER_MS_MAX = 10_000
const SAID_CHARS_MAX = 160

export interface Failure {
  /** The edge's error code, or the dashboard's own `no-answer` or `not-readable`. */
  readonly code: string
  /** A whole sentence. */
  readonly words: string
}

export type Answer<T> = { readonly value: T } | { readonly failure: Failure }

export interface JsonRequestOptions {
  readonly method?: 'GET' | 'POST' | 'DELETE'
  readonly body?: unknown
  readonly signal?: AbortSignal
}

/** Resolves to the result of `read` for the JSON of the answer, or to a failure if `read` returns undefined. */
export async function requestJson<T>(
  path: string,
  read: (body: Record<string, unknown>) => T | undefined,
  { method = 'GET', body, signal }: JsonRequestOptions = {},
): Promise<Answer<T>> {
  const limit = AbortSignal.timeout(ANSWER_MS_MAX)
  try {
    const response = await fetch(path, {
      method,
      cache: 'no-store',
      headers: headersOf(body !== undefined),
      signal: signal === undefined ? limit : AbortSignal.any([signal, limit]),
      ...(body === undefined ? {} : { body: JSON.stringify(body) }),
    })
    const said: unknown = response.status === 204 ? {} : await response.json().catch(() => undefined)
    if (!response.ok) return { failure: failureOf(response.status, said) }
    const value = isRecord(said) ? read(said) : undefined
    return value === undefined ? { failure: NOT_READABLE } : { value }
  } catch {
    return { failure: NO_ANSWER }
  }
}

/** Requests an answer whose type the dashboard shares with the edge that serves it. */
export function requestTrusted<T>(path: string, signal: AbortSignal): Promise<Answer<T>> {
  return requestJson(path, (body) => body as T, { signal })
}

function headersOf(withBody: boolean): Record<string, string> {
  const token = adminToken.value
  return {
    ...(withBody ? { 'Content-Type': 'application/json' } : {}),
    // A header takes only these characters. A token with others cannot be valid.
    ...(token !== undefined && /^[\x21-\x7e]+$/.test(token) ? { Authorization: `Bearer ${token}` } : {}),
  }
}

const NO_ANSWER: Failure = { code: 'no-answer', words: 'The edge did not answer.' }
const NOT_READABLE: Failure = {
  code: 'not-readable',
  words: 'This page does not understand the edge’s answer. They may have different versions.',
}

const WORDS: Readonly<Record<string, string>> = {
  'admin-missing': 'This needs the admin token. Enter it on the Administration page.',
  'admin-wrong': 'The admin token is wrong. Check that it is complete.',
  'admin-off': 'Administration is off, because this edge has no ADMIN_TOKEN.',
  'no-such-listing': 'This peer is not on the blacklist.',
  'over-quota': 'The blacklist is full. Remove an entry first.',
  'no-such-peer': 'This peer is not in this network.',
  'bad-name': 'The name of the network or the id of the peer is invalid.',
  'not-found': 'This edge does not support this. It may be an older version.',
  'method-not-allowed': 'This edge does not support this. It may be an older version.',
  'rate-limited': 'That was asked too often.',
  busy: 'The edge is overloaded. Try again in a moment.',
  internal: 'The edge failed. Its log has the reason.',
}

function failureOf(status: number, said: unknown): Failure {
  const error = isRecord(said) && isRecord(said.error) ? said.error : {}
  const code = textOr(error.code, `status-${status}`)
  const message = sanitize(textOr(error.message, ''), SAID_CHARS_MAX)
  const known = Object.hasOwn(WORDS, code) ? WORDS[code] : undefined
  const words = known ?? (message === '' ? `The edge refused with status ${status}.` : sentence(message))
  const waitMs = numberOr(error.retryAfterMs, 0)
  return { code, words: waitMs > 0 ? `${words} Try again in ${duration(waitMs)}.` : words }
}

function sentence(text: string): string {
  const begun = `The edge refused: ${text}`
  return /[.!?…]$/.test(begun) ? begun : `${begun}.`
}
