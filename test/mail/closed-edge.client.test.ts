// Tests mail on an edge that requires tokens.

import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, it, onTestFinished, vi } from 'vitest'
import type { ClientReport } from '../../client/core/base/types.ts'
import { Tokens } from '../../client/core/edge/tokens.ts'
import type { Waypost } from '../../client/index.ts'
import { codeOf, openClient } from '../support/clients.ts'
import { LocalEdge } from '../support/local-edge.ts'
import { CLOSED, TokenEndpoint, withAccess, withAccessFor } from '../support/tokens.ts'

const directory = mkdtempSync(join(tmpdir(), 'waypost-closed-'))
let edge: LocalEdge

beforeAll(async () => {
  edge = await LocalEdge.start({ vars: CLOSED })
})
afterAll(async () => {
  await edge.stop()
  rmSync(directory, { recursive: true, force: true })
})

const open = (identity: string, options = {}) =>
  openClient(edge.url, { identity, directory, ...options })
const stateOf = (waypost: Waypost) => (waypost.status().report as ClientReport).mail?.state

it('a closed edge accepts mail only from users whose token grants the mail right', async () => {
  const [ada, bob] = [
    await open('ada', withAccess({})),
    await open('bob', withAccess({ rights: ['mail'] })),
  ]
  await expect.poll(() => stateOf(bob)).toBe('open')
  const received: unknown[] = []
  bob.channel('mail').on('message', (text) => received.push(text))
  const eve = await open('eve', withAccess({ rights: ['join'] }))
  expect(await codeOf(eve.channel('mail').send('spam', { to: bob.id, timeoutMs: 15_000 }))).toBe(
    'not-allowed',
  )
  expect((await fetch(`${edge.url}/v1/mailboxes/${bob.id}/prekeys`)).status).toBe(401)
  await ada.channel('mail').send('hello', { to: bob.id })
  await expect.poll(() => received).toEqual(['hello'])
})

it('a closed edge still delivers a message when two tokens in a row expire in flight', async () => {
  const bob = await open('recipient', withAccess({}))
  const expired: ReturnType<typeof withAccess>[] = []
  const ada = await open('sender', { token: () => (expired.pop() ?? withAccess({})).token() })
  await expect.poll(() => [stateOf(ada), stateOf(bob)]).toEqual(['open', 'open'])
  // Simulates a cached token that has expired, followed by a replacement that also expires because
  // the connection stalls.
  vi.spyOn(Tokens.prototype, 'cached').mockImplementationOnce(function (this: Tokens) {
    expired.push(withAccessFor(-3_600_000), withAccessFor(-1_800_000))
    return this.fresh()
  })
  onTestFinished(() => void vi.restoreAllMocks())
  expect((await ada.channel('mail').send('hello', { to: bob.id })).via).toBe('mailbox')
  expect(expired).toEqual([])
})

it('queued mail is reported as failed when a closed edge refuses the user permanently', async () => {
  const bob = await open('addressee', withAccess({}))
  await expect.poll(() => stateOf(bob)).toBe('open')
  const endpoint = new TokenEndpoint(502)
  const mail = (await open('refused', { token: endpoint.token })).channel('mail')
  const receipt = new Promise((resolve) => mail.on('receipt', resolve))
  const error = await mail.send('hello', { to: bob.id, timeoutMs: 100 }).catch((error) => error)
  endpoint.status = 403
  expect(await receipt).toEqual({ id: error.messageId, to: bob.id, state: 'failed' })
})

it('a mailbox socket stays open while its token is valid, and closes after the token expires', async () => {
  let sockets = 0
  const token = () => {
    sockets++
    return withAccess({}).token()
  }
  const valid = await open('valid', { token })
  await expect.poll(() => stateOf(valid)).toBe('open')
  const before = sockets
  const expiring = await open('expiring', withAccessFor(7_000))
  await expect.poll(() => stateOf(expiring)).toBe('open')
  await expect.poll(() => stateOf(expiring)).toBe('failed')
  expect([stateOf(valid), sockets]).toEqual(['open', before])
})
