// Mail at an edge that requires tokens.

import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, it } from 'vitest'
import type { ClientReport } from '../../client/core/base/types.ts'
import type { Waypost } from '../../client/index.ts'
import { codeOf, openClient } from '../support/clients.ts'
import { LocalEdge } from '../support/local-edge.ts'
import { CLOSED, withAccess, withAccessFor } from '../support/tokens.ts'

const directory = mkdtempSync(join(tmpdir(), 'waypost-closed-'))
let edge: LocalEdge

beforeAll(async () => {
  edge = await LocalEdge.start({ vars: CLOSED })
})
afterAll(async () => {
  await edge.stop()
  rmSync(directory, { recursive: true, force: true })
})

const open = (identity: string, options = {}) => openClient(edge.url, { identity, directory, ...options })
const stateOf = (waypost: Waypost) => (waypost.status().report as ClientReport).mail?.state

it('closed edge: carries mail only for users with the right', async () => {
  const [ada, bob] = [await open('ada', withAccess({})), await open('bob', withAccess({ rights: ['mail'] }))]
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

it('mailbox socket: closes after its token has expired, and stays open with a valid one', {
  tags: ['slow'],
}, async () => {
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
