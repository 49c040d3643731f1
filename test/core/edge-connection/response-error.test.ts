// Tests the conversion of an edge's failed HTTP responses into errors.

import { expect, it } from 'vitest'
import { responseError } from '../../../protocol/core/edge/error-response.ts'

const EDGE = new URL('https://edge.test')

const refusal = (code: string) =>
  JSON.stringify({ error: { code, message: 'it failed; do this', retryAfterMs: 500 } })

it.each([
  [401, 'pass-expired', 'edge-unreachable'],
  [401, 'pass-forged', 'edge-unreachable'],
  [403, 'forbidden', 'not-allowed'],
  [403, 'constructor', 'not-allowed'],
  [404, 'not-found', 'version-mismatch'],
  [404, 'no-such-mailbox', 'not-allowed'],
  [429, 'rate-limited', 'rate-limited'],
  [429, 'quota', 'quota'],
  [500, 'internal', 'edge-unreachable'],
])("reports status %i with '%s' as %s, with the edge's code and delay", (status, cause, code) => {
  const error = responseError(EDGE, status, refusal(cause))
  expect(error).toMatchObject({ code, cause, retryAfterMs: 500 })
})

it.each([400, 403, 404, 502])('takes status %i from another server to be temporary', (status) => {
  const error = responseError(EDGE, status, '<html>')
  expect(error).toMatchObject({ code: 'edge-unreachable', retryAfterMs: undefined })
})

it("recognizes Cloudflare's answer for an exhausted quota", () => {
  expect(responseError(EDGE, 429, 'error code: 1027').code).toBe('quota')
})

it("recognizes Cloudflare's answer at a spending limit, but not its other errors", () => {
  expect(responseError(EDGE, 403, 'error code: 1103')).toMatchObject({
    code: 'quota',
    message: expect.stringContaining('spending limit'),
  })
  expect(responseError(EDGE, 500, 'error code: 1101').code).toBe('edge-unreachable')
})

it("uses a route's own code and hint", () => {
  const ownErrors = { full: { code: 'mailbox-full', hint: 'Wait.' } } as const
  const error = responseError(EDGE, 409, refusal('full'), ownErrors)

  expect(error).toMatchObject({ code: 'mailbox-full', hint: 'Wait.', retryAfterMs: 500 })
})
