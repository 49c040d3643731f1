// Tests which requests the handler of `backend.onDocumentChange()` accepts, and how it answers.

import { createHmac } from 'node:crypto'
import { afterEach, beforeEach, expect, it, vi } from 'vitest'
import { createBackend } from '../../../client/features/server/index.ts'
import { TOKEN_SECRET } from '../../support/clients/tokens.ts'

const CHANGE = { room: 'acme/board', network: 'default', isByServer: false, isDeleted: false }
const BODY = JSON.stringify(CHANGE)

beforeEach(() => void vi.spyOn(console, 'warn').mockImplementation(() => {}))
afterEach(() => void vi.restoreAllMocks())

function sign({ secret = TOKEN_SECRET, ageMs = 0, body = BODY } = {}): string {
  const time = Date.now() - ageMs
  const key = createHmac('sha256', secret).update('waypost/1 document webhook').digest()
  return `${time}.${createHmac('sha256', key).update(`${time}.${body}`).digest('base64url')}`
}

async function call(listener: () => unknown, signature: string, env: object = { TOKEN_SECRET }) {
  const init = { method: 'POST', headers: { 'Waypost-Signature': signature }, body: BODY }
  const handle = createBackend(env).onDocumentChange(listener)
  return (await handle(new Request('https://app.example/api/changes', init))).status
}

it('passes a signed change to the listener', async () => {
  const listener = vi.fn()
  expect(await call(listener, sign())).toBe(204)
  expect(listener.mock.calls).toEqual([[CHANGE]])
})

it.each([
  ['no signature', () => ''],
  ['another secret', () => sign({ secret: `not ${TOKEN_SECRET}` })],
  ["another room's signature", () => sign({ body: BODY.replace('board', 'other') })],
  ['an old signature', () => sign({ ageMs: 180_000 })],
  ['a signature from the future', () => sign({ ageMs: -180_000 })],
  [
    'a new time on an old signature',
    () => sign({ ageMs: 180_000 }).replace(/\d+/, `${Date.now()}`),
  ],
])('answers 401 to a request with %s', async (_, signature) => {
  const listener = vi.fn()
  expect(await call(listener, signature())).toBe(401)
  expect(listener).not.toHaveBeenCalled()
})

it("answers 500 and logs the listener's error, so that the edge calls again", async () => {
  const log = vi.spyOn(console, 'error').mockImplementation(() => {})
  const error = new Error('the index is down')

  expect(await call(() => Promise.reject(error), sign())).toBe(500)
  expect(log.mock.calls).toEqual([[expect.any(String), CHANGE.room, error]])
})

it('answers 503 and logs one line if listeners fail because the edge is down', async () => {
  const log = vi.spyOn(console, 'error').mockImplementation(() => {})
  vi.spyOn(globalThis, 'fetch').mockRejectedValue(new TypeError('fetch failed'))
  const backend = createBackend({ TOKEN_SECRET }, { edge: 'https://edge.example' })
  const listener = () => backend.readDocument(CHANGE.room)

  expect([await call(listener, sign()), await call(listener, sign())]).toEqual([503, 503])
  expect(vi.mocked(console.warn).mock.calls).toEqual([[expect.stringContaining('did not answer')]])
  expect(log).not.toHaveBeenCalled()
})

it('needs its secret only when a request arrives, and then says so', async () => {
  expect(() => createBackend({}).onDocumentChange(() => {})).not.toThrow()
  await expect(call(() => {}, sign(), {})).rejects.toThrow('TOKEN_SECRET')
})
