// Tests `waypost/test` in the way that an application's tests would use it.

import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { beforeAll, expect, it } from 'vitest'
import { startEdge } from '../../../cli/test-edge.ts'
import { buildEdge } from '../../../scripts/build-edge.ts'
import { connectByRelay } from '../../support/clients/relay-client.ts'
import { reportOf } from '../../support/clients/report.ts'

const DAY_MS = 86_400_000

beforeAll(buildEdge, 60_000)

it('shows a client as reconnecting to its peers after setOnline() has taken it offline', async () => {
  await using edge = await startEdge()
  await using alice = await connectByRelay(edge.url)
  await using bob = await connectByRelay(edge.url)
  await alice.room('room').ready
  const room = await bob.room('room').ready
  await expect.poll(() => room.peers.map(({ id }) => id)).toEqual([alice.id])

  edge.setOnline(alice, false)
  await expect.poll(() => room.peers[0]?.state).toBe('reconnecting')
  expect(room.state).toBe('online')
  edge.setOnline(alice, true)
  await expect.poll(() => room.peers[0]?.state).toBe('connected')
})

it('expires an unread message when advance() moves the clock past its lifetime', async () => {
  await using edge = await startEdge()
  const directory = mkdtempSync(join(tmpdir(), 'waypost-test-edge-'))
  const waiting = async () => {
    const response = await fetch(`${edge.url}/network/queue/stats`)
    const { mail } = (await response.json()) as { mail: { total: { depth: number } } }
    return mail.total.depth
  }

  const bob = await connectByRelay(edge.url, { identity: 'bob', directory })
  await expect.poll(() => reportOf(bob).mail?.state).toBe('open')
  await bob.close()
  await using alice = await connectByRelay(edge.url, { identity: 'alice', directory })
  await alice.channel('mail').send('hello', { to: bob.id, ttlMs: DAY_MS })
  await expect.poll(waiting).toBe(1)
  await edge.advance(2 * DAY_MS)
  await expect.poll(waiting).toBe(0)
  rmSync(directory, { recursive: true })
})

it('keeps connected clients in their room during advance()', async () => {
  await using edge = await startEdge()
  await using alice = await connectByRelay(edge.url)
  const room = await alice.room('long').ready
  const states: string[] = []
  room.on('state', (state) => states.push(state))
  await edge.advance(60_000)
  await using bob = await connectByRelay(edge.url)
  const bobsRoom = await bob.room('long').ready
  await expect.poll(() => bobsRoom.peers.length).toBe(1)
  expect(states).toEqual([])
})
