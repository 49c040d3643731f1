// Tests a client that connects while the edge is unreachable.

import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, it } from 'vitest'
import type { ReadyWaypost } from '../../../client/index.ts'
import { codeOf, newRoom, openClient } from '../../support/clients/clients.ts'
import { reportOf } from '../../support/clients/report.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

let edge: LocalEdge
let directory = ''

beforeAll(async () => {
  edge = await LocalEdge.start()
})
afterAll(() => edge?.stop())
beforeEach(async () => {
  await edge.kill()
  await edge.up()
  directory = mkdtempSync(join(tmpdir(), 'waypost-offline-'))
})
afterEach(() => {
  rmSync(directory, { recursive: true, force: true })
})

const as = (identity: string) => ({ identity, directory })

async function isOpen(waypost: ReadyWaypost): Promise<void> {
  await expect.poll(() => reportOf(waypost).mail?.state).toBe('open')
}

async function createIdentity(name: string): Promise<string> {
  const waypost = await openClient(edge.url, as(name))
  await isOpen(waypost)
  await waypost.close()

  return waypost.id
}

/**
 * Returns all messages in this identity's mailbox. A final marker message proves that all earlier
 * ones have arrived.
 */
async function readMail(name: string, from: ReadyWaypost): Promise<unknown[]> {
  const waypost = await openClient(edge.url, as(name))
  const texts: unknown[] = []
  waypost.channel('mail').on('message', (text) => void texts.push(text))
  await from.channel('mail').send('the last', { to: waypost.id })
  await expect.poll(() => texts).toContain('the last')

  return texts
}

describe('a client that connects while the edge is unreachable', () => {
  it('is online only while the edge is reachable', async () => {
    await edge.kill()
    const alice = await openClient(edge.url)
    const said: boolean[] = []
    alice.on('status', ({ online }) => said.at(-1) !== online && said.push(online))
    const joining = alice.room(newRoom(), { timeoutMs: 60_000 }).ready
    expect(alice.status().online).toBe(false)
    await edge.up()
    await joining
    expect(alice.status().online).toBe(true)
    await edge.kill()
    await expect.poll(() => said.at(-1)).toBe(false)
  })

  it('sends its messages and joins its rooms once the edge is reachable', async () => {
    const bob = await createIdentity('bob')
    const alices = await createIdentity('alice')
    await edge.kill()
    const alice = await openClient(edge.url, as('alice'))
    expect(alice.id).toBe(alices)
    const name = newRoom()
    const [sending, joining] = [
      alice.channel('mail').send('from the train', { to: bob }),
      alice.room(name, { timeoutMs: 60_000 }).ready,
    ]
    await expect.poll(() => reportOf(alice).mail).toMatchObject({ state: 'connecting', outbox: 1 })
    await edge.up()
    expect(await sending).toMatchObject({ via: 'mailbox' })
    expect((await joining).state).toBe('online')
    await isOpen(alice)
    expect(await readMail('bob', alice)).toEqual(['from the train', 'the last'])
  })

  it('stores unsent mail when it closes, and the next client with that identity sends it once and in order', async () => {
    const bob = await createIdentity('bob')
    await createIdentity('alice')
    await edge.kill()

    for (const text of ['one', 'two']) {
      const alice = await openClient(edge.url, as('alice'))
      const sending = codeOf(alice.channel('mail').send(text, { to: bob }))
      await expect.poll(() => reportOf(alice).mail?.outbox).toBe(text === 'one' ? 1 : 2)
      await alice.close()
      expect(await sending).toBe('closed')
    }

    await edge.up()
    const alice = await openClient(edge.url, as('alice'))
    await expect.poll(() => reportOf(alice).mail?.outbox).toBe(0)
    expect(await readMail('bob', alice)).toEqual(['one', 'two', 'the last'])
  })

  it('makes `ready` reject if the signal is aborted', async () => {
    expect(
      await codeOf(openClient(edge.url, { ...as('alice'), signal: AbortSignal.abort() })),
    ).toBe('aborted')
  })
})
