// The doctor's HTTP requests to an edge. Unlike a client's, they are never retried, because a
// failure is exactly what the doctor wants to see.

import { unlessThrown } from '../../../protocol/core/base/formats/parsing.ts'
import {
  findCloudflareErrorCode,
  findQuotaProblemInResponse,
} from '../../../protocol/core/edge/allowance/quota.ts'
import type { Platform } from './examination.ts'

export const REQUEST_TIMEOUT_MS = 10_000

export const QUOTA_ADVICE =
  'Daily quotas reset at 00:00 UTC. For a limit of Cloudflare, change the plan or the spending limit in its dashboard, under Billing. For one user’s allowance, raise ALLOWANCE_SCALE.'

export interface Failure {
  /** The edge's error code, or the doctor's own `no-answer` or `not-an-edge`. */
  readonly code: string
  readonly what: string
  readonly advice: string
}

export type Reply<Body> = { readonly body: Body } | { readonly failure: Failure }

interface ErrorBody {
  readonly error?: { readonly code: string; readonly message: string } | null
}

/** Gets a JSON object from the edge. Never rejects. `path` may be the URL of another edge. */
export async function request<Body>(
  platform: Platform,
  path: string,
  credentials?: string,
): Promise<Reply<Body>> {
  const url = new URL(path, platform.url)
  url.searchParams.set('network', platform.network)

  try {
    const response = await fetch(url, {
      cache: 'no-store',
      headers: credentials === undefined ? {} : { Authorization: `Bearer ${credentials}` },
      signal: AbortSignal.timeout(REQUEST_TIMEOUT_MS),
    })

    return parseReply(url, response.status, await response.text())
  } catch (error) {
    return { failure: { code: 'no-answer', ...platform.explainSilence(error as Error) } }
  }
}

function parseReply<Body>(url: URL, status: number, text: string): Reply<Body> {
  // Cloudflare answers in place of the edge when the account has exceeded its plan's limits.
  const planLimit = findQuotaProblemInResponse(status, text)
  if (planLimit !== undefined) {
    return { failure: outOfQuota(planLimit) }
  }

  // A body that is not JSON comes from some other server.
  const body: (Body & ErrorBody) | undefined = unlessThrown(() => JSON.parse(text))
  if (typeof body !== 'object' || body === null) {
    return { failure: cloudflareFailure(status, text) ?? notAnEdge(url) }
  }

  // The only failure that an edge reports without an `error` is the 503 of its health route.
  const mayHaveResult = status < 300 || status === 503
  if (body.error === undefined && mayHaveResult) {
    return { body }
  }

  const { code, message } = body.error ?? {}
  if (typeof code !== 'string') {
    return { failure: notAnEdge(url) }
  }

  if (code === 'quota') {
    return { failure: outOfQuota(message) }
  }

  const what = `The edge refused the request: ${String(message).replace(/\.$/, '')}.`
  const advice = 'The problem is not on this device. If it persists, tell the operator of the edge.'
  return { failure: { code, what, advice } }
}

/** Recognises Cloudflare's error pages, such as the one for a Worker that has crashed. */
function cloudflareFailure(status: number, text: string): Failure | undefined {
  const code = findCloudflareErrorCode(status, text)
  if (code === undefined) {
    return undefined
  }

  return {
    code: 'not-an-edge',
    what: `Cloudflare answered in place of the edge, with its error ${code}.`,
    advice: 'See developers.cloudflare.com/workers/observability/errors, and the log of the edge.',
  }
}

export function outOfQuota(problem: unknown): Failure {
  return { code: 'quota', what: `The edge is out of quota: ${problem}.`, advice: QUOTA_ADVICE }
}

export function notAnEdge({ origin }: URL): Failure {
  return {
    code: 'not-an-edge',
    what: 'The answer is not from a Waypost edge.',
    advice: `Check the address. With a site, the edge is at ${origin}/edge. A proxy or captive portal may also answer in its place.`,
  }
}
