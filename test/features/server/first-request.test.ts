// The first request to the login handler leaves long before the code that reads its answer arrives.

import { afterEach, expect, test, vi } from 'vitest'
import { allowsOfflineStart, awaitAnswer } from '../../../client/core/login/login-handler.ts'
import { sendFirstRequest } from '../../../client/core/login/login-request.ts'

const OPTIONS = { edge: '/edge' }

afterEach(() => vi.restoreAllMocks())

/** Sends the request for a device that Ada used last, and lets its timeouts pass afterwards. */
async function readLate(handler: () => Promise<Response>) {
  const timeouts = new AbortController()
  vi.spyOn(AbortSignal, 'timeout').mockReturnValue(timeouts.signal)

  const request = sendFirstRequest(handler, OPTIONS, 'default/ada', () => [])
  await new Promise((resolve) => setImmediate(resolve))
  timeouts.abort(new DOMException('timed out', 'TimeoutError'))

  return awaitAnswer(request).catch((error) => ({ startsOffline: allowsOfflineStart(error) }))
}

test('keeps an answer that names another user', async () => {
  const answer = await readLate(async () =>
    Response.json({ token: 'token', network: 'default', userId: 'eve' }),
  )
  expect(answer).toMatchObject({ userId: 'eve' })
})

test('keeps the answer that nobody is logged in', async () => {
  expect(await readLate(async () => new Response('', { status: 401 }))).toBe('signed-out')
})

test('keeps a refusal', async () => {
  const answer = await readLate(async () => new Response('', { status: 403 }))
  expect(answer).toEqual({ startsOffline: false })
})

test.each([
  [401, 'signed-out'],
  [403, { startsOffline: false }],
  [302, { startsOffline: false }],
  [200, { startsOffline: true }],
])('goes by the status %i if the body never ends', async (status, expected) => {
  const answer = await readLate(async () => new Response(new ReadableStream(), { status }))
  expect(answer).toEqual(expected)
})

test('starts offline if the handler stays silent', async () => {
  expect(await readLate(() => new Promise(() => {}))).toEqual({ startsOffline: true })
})

test('names the cause if the body of a grant breaks off', async () => {
  const body = new ReadableStream({ pull: (stream) => stream.error(new Error('connection reset')) })
  const request = sendFirstRequest(
    async () => new Response(body),
    OPTIONS,
    'default/ada',
    () => [],
  )

  await expect(awaitAnswer(request)).rejects.toThrow('connection reset')
})
