// JSON requests to the edge that serves this dashboard. The dashboard and the edge are deployed
// together, so responses are not validated at runtime.

import { unlessThrown } from '../../protocol/core/base/formats/parsing.ts'
import { duration } from '../format.ts'
import { Store } from '../ui/store.ts'
import { sanitize } from '../untrusted-text.ts'

const TIMEOUT_MS = 10_000
const MESSAGE_CHARS_MAX = 160

export interface RequestFailure {
  /** The edge's error code, or the dashboard's own `no-answer` or `not-readable`. */
  readonly code: string
  /** A complete sentence to show to the user. */
  readonly message: string
}

/** Whether the edge refused a request because the admin token is missing or wrong. */
export function isUnauthorized(failure: RequestFailure | undefined): boolean {
  return failure?.code.startsWith('admin-') ?? false
}

export type Result<T> = { readonly value: T } | { readonly failure: RequestFailure }

interface RequestOptions {
  readonly method?: 'GET' | 'POST' | 'DELETE'
  /** Added to the URL as the `network` parameter. */
  readonly network?: string | undefined
  readonly body?: object
  readonly signal?: AbortSignal
  /** The bearer token. It defaults to the admin token, if one has been entered. */
  readonly token?: string | undefined
}

/** Never rejects: network errors and refusals are returned as a `RequestFailure`. */
export async function requestJson<T>(
  path: string,
  options: RequestOptions = {},
): Promise<Result<T>> {
  const { method = 'GET', network, body, signal, token = adminToken.value } = options
  const url = new URL(path, location.href)

  if (network !== undefined) {
    url.searchParams.set('network', network)
  }

  const headers: Record<string, string> = {}
  if (body !== undefined) {
    headers['Content-Type'] = 'application/json'
  }

  if (token) {
    headers.Authorization = `Bearer ${token}`
  }

  const timeout = AbortSignal.timeout(TIMEOUT_MS)
  try {
    const response = await fetch(url, {
      method,
      headers,
      body: body === undefined ? null : JSON.stringify(body),
      cache: 'no-store',
      signal: signal === undefined ? timeout : AbortSignal.any([timeout, signal]),
    })

    const hasNoContent = response.status === 204
    const json = hasNoContent ? {} : await response.json().catch(() => undefined)
    if (!response.ok) {
      return { failure: toFailure(response.status, json?.error ?? {}) }
    }

    // A proxy or captive portal may respond in place of the edge.
    if (!json) {
      return { failure: { code: 'not-readable', message: 'The response was not valid JSON.' } }
    }

    return { value: json }
  } catch {
    return { failure: { code: 'no-answer', message: 'The edge did not respond.' } }
  }
}

const MESSAGES = new Map([
  ['admin-missing', 'This requires the admin token. Enter it on the Administration page.'],
  ['admin-wrong', 'The admin token is wrong. Check that you copied all of it.'],
  ['admin-off', 'This edge has no admin token. The Administration page explains how to set one.'],
  ['no-such-listing', 'This peer is not on the blacklist.'],
  ['over-quota', 'The blacklist is full. Remove an entry first.'],
  ['no-such-peer', 'This peer is not in this network.'],
  ['bad-name', 'The network name or peer ID is invalid.'],
  ['not-found', 'This edge does not have that feature.'],
  ['rate-limited', 'Too many requests.'],
  ['busy', 'The edge is overloaded.'],
  ['internal', 'The edge had an internal error. Check its logs for the cause.'],
])

function toFailure(
  status: number,
  error: { code?: string; message?: string; retryAfterMs?: number },
): RequestFailure {
  const { code = `status-${status}`, message = `HTTP ${status}`, retryAfterMs } = error
  const text =
    MESSAGES.get(code) ??
    `The edge refused the request: ${sanitize(message, MESSAGE_CHARS_MAX).replace(/\.$/, '')}.`

  return { code, message: retryAfterMs ? `${text} Retry in ${duration(retryAfterMs)}.` : text }
}

/** An edge is closed if it requires a `token` or asks a `hook`. */
export type Access = 'open' | 'token' | 'hook' | 'unknown'

export const isClosed = (access: Access): boolean => access === 'token' || access === 'hook'

/** Resolves to `unknown` if the edge does not answer. The header reports that failure. */
export async function fetchAccess(): Promise<Access> {
  const result = await requestJson<{ access: Access }>('v1/bootstrap')
  return 'value' in result ? result.value.access : 'unknown'
}

// ---- the admin token ----------------------------------------------------------------------------
//
// It is kept in memory, and in sessionStorage if the visitor asks for that. It travels only in a
// header, never in a URL.

const STORAGE_KEY = 'waypost-admin-token'

/**
 * When it is served under a path such as /edge/, the dashboard shares its origin with a site, and
 * every script of that site can read sessionStorage.
 */
export const HAS_OWN_ORIGIN = new URL('.', location.href).pathname === '/'

export const adminToken = new Store(storedAdminToken())

/**
 * Sets or clears the token for all later requests. With `remember`, it survives a reload of this
 * tab.
 */
export function setAdminToken(token: string | undefined, { remember = false } = {}): void {
  try {
    if (token !== undefined && remember && HAS_OWN_ORIGIN) {
      sessionStorage.setItem(STORAGE_KEY, token)
    } else {
      sessionStorage.removeItem(STORAGE_KEY)
    }
  } catch {
    // The browser blocks storage, so the token stays in memory only.
  }

  adminToken.set(token)
}

export function storedAdminToken(): string | undefined {
  if (!HAS_OWN_ORIGIN) {
    return undefined
  }

  return unlessThrown(() => sessionStorage.getItem(STORAGE_KEY)) || undefined
}
