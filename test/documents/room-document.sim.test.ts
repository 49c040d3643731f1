// A room's document in virtual time: rotations, roles, and users who misuse the key of their group.

import { expect, it, vi } from 'vitest'
import * as Y from 'yjs'
import type { Replica } from '../../client/documents/replica.ts'
import { encodeCbor } from '../../protocol/core/base/cbor.ts'
import { NO_BYTES } from '../../protocol/core/base/units.ts'
import { memberKeys, memberRecord } from '../../protocol/documents/crypto/member-keys.ts'
import { encodeLogEntry } from '../../protocol/documents/entry.ts'
import { link, type SimulatedDevice, type SimulatedTab } from './simulation/device.ts'
import { SimulatedDocument } from './simulation/document.ts'
import { SimulatedRoom } from './simulation/room.ts'

const replicaOf = (device: SimulatedDevice) => device.replica as Replica
const tabOf = (device: SimulatedDevice) => [...device.tabs][0] as SimulatedTab
const lines = (device: SimulatedDevice) => replicaOf(device).doc.getArray<string>('lines')
const read = (device: SimulatedDevice) => lines(device).toArray().sort()

it.each([1, 2, 3])(
  'loses no edit across rotations, offline or in a closed tab (%i)',
  async (seed) => {
    const room = await SimulatedRoom.create(seed)
    const { document } = room
    const bob = await room.enter('bob', 'write')
    const carol = await room.enter('carol', 'write')
    const dave = await room.enter('dave', 'write')
    const reader = await room.enter('reader', 'read')

    document.edge.unreachable.add('carol')
    document.edge.cut('carol')
    lines(carol).push(['offline'])
    lines(dave).push(['closed'])
    await Promise.all([replicaOf(dave).close(), document.pass(1_000)])
    dave.kill(tabOf(dave))

    for (const round of [0, 1, 2]) {
      lines(bob).push([`round ${round}`])
      await room.rotate()
    }

    document.edge.unreachable.clear()
    await dave.openTab()
    await document.settle([bob, carol, dave, reader])

    const newcomer = await room.enter('erin', 'read')
    for (const device of [bob, carol, dave, reader, newcomer]) {
      expect(read(device)).toEqual(['closed', 'offline', 'round 0', 'round 1', 'round 2'])
    }

    expect(document.edge.errors).toEqual([])
  },
)

it.each([1, 2, 3, 4, 7])(
  'catches up at once after %i keys that were each rotated on their way to the device',
  async (outdatedKeys) => {
    const room = await SimulatedRoom.create(1)
    const bob = await room.enter('bob', 'write')
    const carol = await room.enter('carol', 'write')

    let arrival = Promise.withResolvers<void>()
    const { membership } = replicaOf(carol)
    const renewGroup = membership.renewGroup.bind(membership)
    const slowRenewal = vi.spyOn(membership, 'renewGroup').mockImplementation(async (group) => {
      await renewGroup(group)
      await arrival.promise
    })

    await room.rotate()

    for (let count = 0; count < outdatedKeys; count++) {
      await room.rotate()
      arrival.resolve()
      arrival = Promise.withResolvers()
      await room.document.pass(3_000)
    }

    lines(bob).push(['saved'])
    await room.document.settle([bob])
    slowRenewal.mockRestore()
    arrival.resolve()
    await room.document.pass(3_000)

    expect(replicaOf(carol).logSync.refusal).toBeUndefined()
    expect(read(carol)).toEqual(['saved'])
  },
)

it('pauses if the server keeps supplying a key that the edge denies', async () => {
  const room = await SimulatedRoom.create(1)
  const { membership, logSync } = replicaOf(await room.enter('bob', 'write'))
  const renewal = vi.spyOn(membership, 'renewGroup').mockResolvedValue()

  await room.rotate()

  expect(renewal).toHaveBeenCalledTimes(4)
  expect(logSync.refusal).toMatchObject({ error: { code: 'unverified' }, isPermanent: false })
})

it('keeps the role and the edits while the server cannot supply the next key', async () => {
  const room = await SimulatedRoom.create(1)
  const bob = await room.enter('bob', 'write')

  room.isServerDown = true
  await room.rotate()
  lines(bob).push(['meanwhile'])
  await room.document.pass(120_000)
  expect(replicaOf(bob).membership.role).toBe('write')
  expect(replicaOf(bob).logSync.refusal?.error.code).toBe('edge-unreachable')

  room.isServerDown = false
  await room.document.settle([bob, room.document.owner])
  expect(read(room.document.owner)).toEqual(['meanwhile'])
})

it('exchanges nothing with a revoked user, even over a link that the edge vouches for', async () => {
  const room = await SimulatedRoom.create(1)
  const { document } = room
  const bob = await room.enter('bob', 'write')
  const mallory = await room.enter('mallory', 'write')

  document.edge.unreachable.add('mallory')
  document.edge.cut('mallory')
  room.roles.delete('mallory')
  await room.rotate()
  await document.settle([bob])

  lines(mallory).push(['forged'])
  link(document, [tabOf(bob), tabOf(mallory)])
  lines(bob).push(['secret'])
  await document.pass(10_000)
  document.edge.unreachable.clear()
  await document.pass(60_000)

  expect(read(bob)).toEqual(['secret'])
  expect(read(mallory)).toEqual(['forged'])
  expect(replicaOf(mallory).logSync.refusal).toMatchObject({ isPermanent: true })
})

it("takes a writer's edit over a link, but not a reader's, whatever rights the edge reports", async () => {
  const room = await SimulatedRoom.create(1)
  const { document } = room
  const bob = await room.enter('bob', 'write')
  const carol = await room.enter('carol', 'write')
  const reader = await room.enter('reader', 'read')
  const mallory = await room.enter('mallory', 'read')
  await document.settle([bob, carol])

  document.edge.isDown = true
  document.edge.cut()
  link(document, [tabOf(bob), tabOf(carol)])
  link(document, [tabOf(bob), tabOf(reader)])
  lines(carol).push(['genuine'])

  const forgery = new Y.Doc()
  forgery.getArray('lines').push(['forged'])
  const update = Y.encodeStateAsUpdate(forgery)
  const { keys, self } = replicaOf(mallory).membership
  const attempts = [await keys?.seal('peer', update), await keys?.sealLive(update, true)]

  for (const victim of [bob, reader].map(replicaOf)) {
    const peer = { name: 'mallory', id: self.id, deniedRights: () => 0, send: () => {} }
    victim.peers.add(peer)

    for (const sealed of attempts) {
      const message = { kind: 'update', epoch: 0, roster: [], sealed }
      victim.receiveFromPeer(peer, encodeCbor([message], 'message'))
    }
  }

  await document.pass(10_000)
  expect(read(bob)).toEqual(['genuine'])
  expect(read(reader)).toEqual(['genuine'])
})

it('changes the role when the token does, without a rotation', async () => {
  const room = await SimulatedRoom.create(1)
  const { document } = room
  const bob = await room.enter('bob', 'read')

  for (const role of ['write', 'read'] as const) {
    room.roles.set('bob', role)

    for (const client of document.edge.server.clients) {
      document.edge.server.reviewAccess(client)
    }

    await document.pass(10_000)
    expect(replicaOf(bob).membership.slot?.role).toBe(role)
    expect(replicaOf(bob).logSync.isSynced).toBe(true)
  }
})

it('keeps outdated pages from writing after a rotation, until they reload', async () => {
  const room = await SimulatedRoom.create(1)
  const { document } = room
  const online = await room.enter('online', 'write')
  const offline = await room.enter('offline', 'write')
  document.edge.unreachable.add('offline')
  document.edge.cut('offline')

  lines(await room.enter('ada', 'write', 2)).push(['new model'])
  await document.pass(15_000)
  await room.rotate()
  document.edge.unreachable.clear()
  await document.pass(120_000)

  for (const device of [online, offline]) {
    expect(replicaOf(device).logSync.problem).toBe('version-mismatch')
  }

  // The version may have been that of a malicious writer, which the rotation has removed.
  const reloaded = await room.enter('reloaded', 'write')
  expect(replicaOf(reloaded).logSync.mayAppend).toBe(true)
})

it('lets no user of a group end its slot, or move it to another key', async () => {
  const room = await SimulatedRoom.create(1)
  const { suite } = room.document
  const { membership } = replicaOf(await room.enter('mallory', 'write'))

  const own = await memberKeys(suite, suite.random(32))
  const record = await memberRecord(suite, own)
  const slot = membership.slot?.number ?? 0
  const body = await membership.signatures.joinBody(own.key, 'replace', slot, record, NO_BYTES)

  for (const entry of [
    await membership.sign('leave', NO_BYTES),
    await membership.sign('replace', body),
  ]) {
    expect(await room.server.membership.add([encodeLogEntry(entry)])).toBe(false)
  }
})

it('never mixes groups with a member list', async () => {
  const listed = await SimulatedDocument.create(1)
  const guest = await listed.invite('write')
  const admin = replicaOf(listed.owner).membership
  const group = await admin.changes.addGroup(
    await memberKeys(listed.suite, new Uint8Array(32)),
    'read',
  )
  expect(group && admin.roster.planChange(group)).toBeUndefined()

  const room = await SimulatedRoom.create(2)
  await room.enter('bob', 'write')
  const invitation = await room.server.membership.changes.invite(guest, 'write', 0)
  expect(invitation && room.server.membership.roster.planChange(invitation)).toBeUndefined()
})

it('recovers when the edge goes back to before a rotation', async () => {
  const room = await SimulatedRoom.create(1)
  const { document } = room
  const bob = await room.enter('bob', 'write')
  const backup = new Map(document.edge.rows.values)

  await room.rotate()
  lines(bob).push(['after the backup'])
  await document.settle([bob])
  document.edge.unreachable.add('ada')
  document.edge.restart(backup)
  await document.pass(30_000)

  expect(document.edge.server.log.roster.epoch).toBe(1)
  expect(replicaOf(bob).storedCopy.pending.size).toBe(0)
  expect(replicaOf(bob).logSync.isSynced).toBe(true)
})

it('sends a new device less than 500 kB of roster after a year of weekly rotations', async () => {
  const room = await SimulatedRoom.create(1)
  const { document } = room
  const bob = await room.enter('bob', 'write')
  const reader = await room.enter('reader', 'read')

  for (let week = 0; week < 52; week++) {
    lines(bob).push([`week ${week}`])
    await document.settle([bob, reader])
    await room.rotate()
  }

  const { log } = document.edge.server
  const sent: Uint8Array[] = []
  while (sent.length < log.roster.version) {
    sent.push(...log.rosterEntriesAfter(sent.length))
  }

  const bytes = sent.reduce((sum, entry) => sum + entry.length, 0)
  expect(bytes).toBeLessThan(500_000)
  expect(read(await room.enter('erin', 'read'))).toHaveLength(52)
})
