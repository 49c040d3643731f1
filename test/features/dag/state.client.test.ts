// Tests what the members of a DAG store, and the network state, with real clients and an edge in
// workerd.

import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { afterAll, beforeAll, expect, it, onTestFinished, vi } from 'vitest'
import { getOpenAgreement } from '../../../client/features/agreement/access.ts'
import {
  type Agreement,
  openAgreement,
  type ReadyAgreement,
} from '../../../client/features/agreement/index.ts'
import { RunningMember } from '../../../client/features/agreement/member.ts'
import {
  openDag,
  openNetworkState,
  type TopologyChange,
} from '../../../client/features/dag/index.ts'
import { getFeatureHost } from '../../../client/host/index.ts'
import type { ReadyWaypost } from '../../../client/index.ts'
import { codeOf, newRoom, openClient } from '../../support/clients/clients.ts'
import { CLOSED } from '../../support/clients/tokens.ts'
import { newUser, openUser } from '../../support/clients/users.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'
import { agree, countVertices, type Four, openAll, orderOf, SEATS } from './seats.ts'

let edge: LocalEdge
beforeAll(async () => {
  edge = await LocalEdge.start({ vars: { AGREEMENT_ROOMS: '*' } })
})
afterAll(() => edge.stop())

it('bounds the pending vertices of a member', async () => {
  // The second member does not open the DAG, so nothing is decided.
  const { agreements } = await agree(2, edge.url)
  const dag = await openDag(agreements[0], 'log').ready
  const count = countVertices(dag)
  const append = () => dag.append(new Uint8Array(15_000), { timeoutMs: 390_000 })
  expect(await codeOf(Promise.all(Array.from({ length: 420 }, append)))).toBe('queue-full')
  expect(count()).toBe(410)
})

it('restores its data after a restart, and lets a late member skip the pruned history', async () => {
  const directory = mkdtempSync(join(tmpdir(), 'waypost-dag-'))
  onTestFinished(() => rmSync(directory, { recursive: true, force: true }))
  const name = newRoom()
  const start = async (identity: string) => {
    const client = await openClient(edge.url, { identity, directory })
    return { client, agreement: await openAgreement(await client.room(name).ready).ready }
  }
  const ada = await start('ada')
  const first = await openDag(ada.agreement, 'seats', { ...SEATS, batchMs: 1 }).ready

  for (let row = 1; row <= 34; row++) {
    await first.append(`${row}A`)
  }

  const bob = await start('bob')
  expect(await codeOf(openDag(bob.agreement, 'seats', { ...SEATS, timeoutMs: 1_000 }).ready)).toBe(
    'timeout',
  )
  await ada.agreement.updateMembers([ada.client.id, bob.client.id])
  const late = await openDag(bob.agreement, 'seats', SEATS).ready
  expect(late.data).toEqual(first.data)
  await late.append('1B')
  await expect.poll(() => first.data.size).toBe(35)

  await Promise.all([ada.client.close(), bob.client.close()])
  const alone = await openDag((await start('ada')).agreement, 'seats', SEATS).ready
  expect([alone.data.size, alone.error?.code]).toEqual([35, 'too-few-peers'])
  const other = await openDag((await start('bob')).agreement, 'seats', SEATS).ready
  expect(await codeOf(other.append('1A'))).toBe('declined')
})

it('stores a batch once, however often a member proposes it', async () => {
  const { clients, agreements } = await agree(4, edge.url)

  // Only two members open the DAG, so nothing is decided. The first in the order of ids has the
  // first turn.
  const first = clients.findIndex(({ id }) => clients.every((other) => id <= other.id))
  const [evil, voter] = [first, (first + 1) % 4].map((at) => agreements[at]) as Four<Agreement>
  const { storage, signal } = getFeatureHost(clients[(first + 1) % 4] as ReadyWaypost, 'dag')
  const commit = vi.spyOn(storage, 'commit')
  const dag = await openDag(voter, 'seats').ready
  const access = getOpenAgreement(evil, 'test').getAccess()
  const own = await openDag(evil, 'seats').ready
  const summary = Promise.withResolvers<unknown>()
  access.claim('waypost/dag/seats', signal, {
    requestApproval: ({ value }) => summary.resolve(value),
    onDecision() {},
  })
  const count = countVertices(dag)
  own.append('1A').catch(() => {})
  const value = await summary.promise
  await expect.poll(count).toBe(1)
  const answered = vi.spyOn(RunningMember.prototype, 'dispatch')
  const approvals = () => answered.mock.calls.filter(([input]) => input.kind === 'approved').length
  onTestFinished(() => answered.mockRestore())

  // Equal proposals of the same millisecond would be one and the same.
  for (let repeat = 0; repeat < 5; repeat++) {
    await sleep(2)
    access.propose('waypost/dag/seats', value, signal).catch(() => {})
  }

  await expect.poll(approvals).toBeGreaterThanOrEqual(5)
  expect(commit).toHaveBeenCalledTimes(1)
})

it('closes the DAG of a member whose `apply` computes other data', async () => {
  const { agreements } = await agree(4, edge.url)
  const [honest] = await openAll(agreements.slice(0, 3))
  const odd = await openDag(agreements[3], 'seats', { apply: () => false }).ready
  await honest.append('1A')
  await expect.poll(() => [odd.state, odd.error?.code]).toEqual(['closed', 'checkpoint-mismatch'])
})

it('lets both devices of a user append on a closed edge', async () => {
  const closed = await LocalEdge.start({ vars: { ...CLOSED, AGREEMENT_ROOMS: '*' } })
  onTestFinished(() => closed.stop())
  const [name, ada, bob] = [newRoom(), newUser('ada'), newUser('bob')]
  const clients = [
    await openUser(closed.url, ada),
    await openUser(closed.url, ada, 2),
    await openUser(closed.url, bob),
  ]

  const rooms = await Promise.all(clients.map((client) => client.room(name).ready))
  const agreements: ReadyAgreement[] = []

  for (const room of rooms) {
    agreements.push(
      await openAgreement(room, { members: [{ userId: ada }, { userId: bob }] }).ready,
    )
  }

  const dags = await openAll(agreements)
  const codes = await Promise.all(
    [dags[0].append('1A'), dags[1].append('1A'), dags[1].append('2A')].map(codeOf),
  )
  expect(codes.toSorted()).toEqual(['declined', 'none', 'none'])

  // A member's own appends can be final before it has seen the others' become so.
  await expect.poll(() => dags.map((dag) => orderOf(dag).length)).toEqual([3, 3, 3])
  expect(dags.map(orderOf)).toEqual(dags.map(() => orderOf(dags[0])))
})

it('records nodes that join and leave, and links that are established and fail', async () => {
  const { clients, agreements } = await agree(7, edge.url)
  const states = await Promise.all(
    agreements.map((each) => openNetworkState(each, { capabilities: ['relay'] }).ready),
  )
  const [network, , leaver] = states as Four<(typeof states)[number]>
  const changes: TopologyChange[] = []
  network.on('final', ({ value, isAccepted }) => isAccepted && changes.push(value))
  const linkCounts = () => [...network.data.values()].map(({ links }) => Object.keys(links).length)
  await expect.poll(linkCounts, { timeout: 60_000 }).toEqual(Array(7).fill(6))
  expect(network.data.get(clients[1].id)?.capabilities).toEqual(['relay'])

  // Blocking ends the link between two nodes, while both stay in the room.
  await clients[0].block(clients[1].id)
  await expect
    .poll(() => changes, { timeout: 40_000 })
    .toContainEqual({ type: 'link-failed', peer: clients[1].id })

  await leaver.leave()
  await clients[1].close()
  await expect.poll(linkCounts, { timeout: 60_000 }).toEqual(Array(5).fill(4))
  expect(changes.filter(({ type }) => type === 'node-left')).toEqual([
    { type: 'node-left', peer: clients[2].id, isGraceful: true },
    { type: 'node-left', peer: clients[1].id, isGraceful: false },
  ])
})
