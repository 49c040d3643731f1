// Tests members that use one identity on several devices, with real clients and an edge in workerd.

import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, it, onTestFinished } from 'vitest'
import { identitiesIn } from '../../../client/core/identity/identities.ts'
import { type Agreement, openAgreement } from '../../../client/features/agreement/index.ts'
import { getFeatureHost } from '../../../client/host/feature-registry.ts'
import type { ReadyWaypost } from '../../../client/index.ts'
import { codeOf, newRoom, openClient } from '../../support/clients/clients.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

let edge: LocalEdge
beforeAll(async () => {
  edge = await LocalEdge.start({ vars: { AGREEMENT_ROOMS: '*' } })
})
afterAll(() => edge.stop())

function newDirectory(): string {
  const directory = mkdtempSync(join(tmpdir(), 'waypost-agreement-'))
  onTestFinished(() => rmSync(directory, { recursive: true, force: true }))
  return directory
}

const newSecret = () => crypto.getRandomValues(new Uint8Array(32))
const start = (secret: Uint8Array, directory = newDirectory()) =>
  openClient(edge.url, { identity: { name: 'bob', secret: () => secret }, directory })

/** Records the decision numbers for which the client signs a vote. */
function votesOf(client: ReadyWaypost): Set<number> {
  const numbers = new Set<number>()
  const { key } = getFeatureHost(client, 'agreement').self
  const { sign } = key
  key.sign = (context, message) => {
    if (Buffer.from(context).toString() === 'waypost/1 vote') {
      numbers.add(Buffer.from(message).readUInt32BE(32))
    }

    return sign(context, message)
  }

  return numbers
}

it('lets only one device of a member sign for each decision, and moves the vote on request', async () => {
  const [name, secret, laptopDirectory] = [newRoom(), newSecret(), newDirectory()]
  const [ada, laptop, phone] = [
    await openClient(edge.url),
    await start(secret, laptopDirectory),
    await start(secret),
  ]

  const [byLaptop, byPhone] = [votesOf(laptop), votesOf(phone)]
  const laptopRoom = await laptop.room(name).ready
  const agreement = await openAgreement(await ada.room(name).ready, {
    members: [ada.id, laptop.id],
  }).ready
  const onLaptop = await openAgreement(laptopRoom).ready
  const onPhone = await openAgreement(await phone.room(name).ready, { approve: () => true }).ready
  await agreement.propose('first', 1)
  await expect.poll(() => onPhone.get('first')).toBeDefined()
  await onPhone.propose('second', 2)
  expect([[...byLaptop], [...byPhone]]).toEqual([[1, 2], []])
  expect([onLaptop.canVote, onPhone.canVote]).toEqual([true, false])

  await onPhone.moveVoteHere()
  await agreement.propose('fourth', 4)
  expect([[...byLaptop], [...byPhone]]).toEqual([[1, 2, 3], [4]])
  expect([onLaptop.canVote, onPhone.canVote]).toEqual([false, true])

  // A new list leaves the vote where it is, and a reload does not bring it back.
  await laptop.close()
  const reloaded = await openAgreement(
    await (await start(secret, laptopDirectory)).room(name).ready,
  ).ready
  await agreement.updateMembers([ada.id, laptop.id])
  await agreement.propose('sixth', 6)
  expect([reloaded.canVote, [...byPhone]]).toEqual([false, [4, 5, 6]])
})

it('gives the vote to the device that was in the room, even if it reloads before it opens the agreement', async () => {
  const [name, secret, directory] = [newRoom(), newSecret(), newDirectory()]
  const [ada, bob] = [await openClient(edge.url), await start(secret, directory)]
  await bob.room(name).ready
  const agreement = await openAgreement(await ada.room(name).ready, { members: [ada.id, bob.id] })
    .ready
  await bob.close()
  await openAgreement(await (await start(secret, directory)).room(name).ready).ready
  expect((await agreement.propose('colour', 'red')).number).toBe(1)
})

it('lets a replacement device vote only after the other members have decided so', async () => {
  const [name, secret] = [newRoom(), newSecret()]
  const lost = await start(secret)
  await lost.room(name).ready
  const others = await Promise.all([1, 2, 3].map(() => openClient(edge.url)))
  const members = [lost, ...others].map(({ id }) => id)
  const agreements: Agreement[] = []

  for (const client of others) {
    agreements.push(await openAgreement(await client.room(name).ready, { members }).ready)
  }

  await lost.close()

  const replacement = await start(secret)
  const votes = votesOf(replacement)
  const agreement = await openAgreement(await replacement.room(name).ready).ready
  expect(agreement.canVote).toBe(false)
  await agreement.moveVoteHere()
  await agreements[0]?.close()
  await agreement.propose('colour', 'red')
  expect([...votes]).toEqual([2])
})

it('gives the vote of an absent member to the device that generated its identity, and not to a restored backup', async () => {
  const [name, original, copy] = [newRoom(), newDirectory(), newDirectory()]
  const [ada, bob] = [
    await openClient(edge.url),
    await openClient(edge.url, { identity: 'bob', directory: original }),
  ]
  const agreement = await openAgreement(await ada.room(name).ready, { members: [ada.id, bob.id] })
    .ready
  await identitiesIn(copy).import(
    'bob',
    await identitiesIn(original).export('bob', 'words'),
    'words',
  )

  const restored = await openAgreement(
    await (await openClient(edge.url, { identity: 'bob', directory: copy })).room(name).ready,
  ).ready
  expect(await codeOf(agreement.propose('colour', 'red', { timeoutMs: 300 }))).toBe('timeout')
  expect([restored.canVote, restored.missing]).toEqual([false, [bob.id]])
  await openAgreement(await bob.room(name).ready).ready
  await expect.poll(() => restored.get('colour')?.value).toBe('red')
})
