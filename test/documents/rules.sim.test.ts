// Tests the document rules that only apply after weeks, or when a member is malicious or a device
// is damaged. The real client and log server run in the simulator.

import { expect, it } from 'vitest'
import type { Replica } from '../../client/documents/replica.ts'
import type { LogClient } from '../../durable-objects/documents/log-client.ts'
import { concat, Writer } from '../../protocol/core/base/bytes.ts'
import { DAY_MS, NO_BYTES } from '../../protocol/core/base/units.ts'
import { quotaError } from '../../protocol/core/edge/budget/quota.ts'
import { memberKeys, memberRecord } from '../../protocol/documents/crypto/member-keys.ts'
import {
  type EntryKind,
  encodeLogEntry,
  KEY_ENVELOPE_BYTES,
  type LogEntry,
} from '../../protocol/documents/entry.ts'
import { documentFrame, parseDocumentFrame, RESULTS } from '../../protocol/documents/frames.ts'
import { REMOVAL_PAUSE_MS, UNDELETE_PERIOD_MS } from '../../protocol/documents/limits.ts'
import { link, type SimulatedDevice, type SimulatedTab } from './simulation/device.ts'
import { SimulatedDocument } from './simulation/document.ts'
import { WITHOUT_LOGINS_OR_BUDGETS } from './simulation/edge.ts'
import { HostileDevice, harmfulUpdate } from './simulation/hostile-device.ts'

const replicaOf = ({ replica }: SimulatedDevice) => replica as Replica
const tabOf = ({ tabs }: SimulatedDevice) => [...tabs][0] as SimulatedTab
const bodyOf = (device: SimulatedDevice) => replicaOf(device).doc.getText('body')
const close = (...devices: SimulatedDevice[]) => {
  for (const device of devices) {
    device.kill(...device.tabs)
  }
}

async function create(checkpointEntries = 500): Promise<SimulatedDocument> {
  const document = await SimulatedDocument.create(1)
  document.edge.settings.checkpointEntries = checkpointEntries
  document.edge.hibernate()
  await document.settle([document.owner])

  return document
}

/** Types the letters, creating one log entry for each. */
async function type(
  document: SimulatedDocument,
  device: SimulatedDevice,
  letters: string,
): Promise<void> {
  for (const letter of letters) {
    bodyOf(device).insert(bodyOf(device).length, letter)
    await document.settle([device])
  }

  await document.pass(2_000)
}

/** Resolves to true if the edge adds the entry to its roster. */
async function isAccepted(
  document: SimulatedDocument,
  from: SimulatedDevice,
  entry?: LogEntry,
): Promise<boolean> {
  const before = document.edge.server.log.roster.version
  replicaOf(from).logSync.send(documentFrame('append', 0, encodeLogEntry(entry as LogEntry)))
  await document.pass(2_000)

  return document.edge.server.log.roster.version > before
}

it('an invitation expires after seven days, even for a peer that is already a member', async () => {
  const document = await create()
  const reader = await document.admit('bob', 'read')
  const [early, late] = [await document.invite('read'), await document.invite('admin')]
  close(document.owner, reader)
  await document.pass(6 * DAY_MS)
  close(await document.admit('carol', early))
  await document.pass(2 * DAY_MS)
  const dave = await document.open('dave', late)
  await reader.openTab()
  await document.settle([reader])
  const { membership } = replicaOf(reader)
  membership.acceptInvitation(late)
  expect(await isAccepted(document, reader, await membership.changes.join())).toBe(false)
  expect(replicaOf(dave).logSync.problem).toBe('refused')
})

it("the roster refuses a join with another peer's key, a copied access hash, and changes made by a writer", async () => {
  const document = await create()
  const { suite, random, owner } = document
  const bob = await document.admit('bob', 'write')
  const invitation = await document.invite('write')
  await document.settle([bob])
  const { membership } = replicaOf(bob)
  const [victim, own] = [
    await memberKeys(suite, random.bytes(32)),
    await memberKeys(suite, random.bytes(32)),
  ]
  const join = async (named: typeof own, accessKey = own.accessKey) => {
    const record = await memberRecord(suite, { ...named, accessKey })
    const envelope = new Uint8Array(KEY_ENVELOPE_BYTES)
    const slot = membership.roster.find(invitation.id)?.number ?? 0
    const body = await membership.signatures.joinBody(own.key, 'join', slot, record, envelope)

    return membership.sign('join', body, { signer: invitation })
  }

  const removal = await replicaOf(owner).membership.changes.remove(invitation.id, 0)
  expect(
    await isAccepted(document, bob, await membership.sign('remove', (removal as LogEntry).body)),
  ).toBe(false)
  expect(await isAccepted(document, bob, await join(victim))).toBe(false)
  expect(await isAccepted(document, bob, await join(own, owner.access.self.accessKey))).toBe(false)
  expect(await isAccepted(document, bob, await join(own))).toBe(true)
})

it('stores an honest removal without a budget, but not a padded one', async () => {
  const document = await create()
  const { owner, edge } = document
  const bob = await document.admit('bob', 'write')
  await type(document, bob, 'more edits than the slack covers')

  const receive = edge.server.receive.bind(edge.server)
  edge.server.receive = (client, frame) => {
    const pay = () => Promise.reject(quotaError('the budget is used up'))
    client.budget = { pay, refund() {}, payer: () => 'local' as const }
    return receive(client, frame)
  }

  const { membership } = replicaOf(owner)
  const removal = (await membership.changes.remove(bob.access.self.id, 0)) as LogEntry
  const repeatedSlots = Array.from({ length: 200 }, () => removal.body.subarray(2, 4))
  const paddedBody = concat([new Writer().u16(201).done(), ...repeatedSlots, removal.body.slice(2)])
  const padded = await membership.sign('remove', paddedBody)

  expect(edge.server.log.roster.planChange(padded)).toBeDefined()
  expect(await isAccepted(document, owner, padded)).toBe(false)
  expect(await isAccepted(document, owner, removal)).toBe(true)
})

it('removals with and without envelopes release no storage that nobody has paid for', async () => {
  const document = await create()
  const { owner, edge } = document

  for (let count = 0; count < 12; count++) {
    await document.invite('read')
  }

  const { roster } = edge.server.log
  const { signatures, self } = replicaOf(owner).membership
  const invitation = roster.entries.at(-1) as LogEntry
  const honest = (await replicaOf(owner).membership.changes.remove(
    roster.active.at(-1)!.id,
    0,
  )) as LogEntry

  // From here on, we take the place of the owner's client.
  const [client] = [...edge.server.clients] as [LogClient]
  let releasedBytes = 0
  client.send = () => {}
  client.budget = {
    pay: async () => {},
    payer: () => 'local' as const,
    refund: (bytes) => {
      releasedBytes += bytes
    },
  }

  async function append(kind: EntryKind, body: Uint8Array, envelopes: readonly Uint8Array[]) {
    const { version } = roster
    const fields = { kind, schema: 0, version, signer: 0, previous: roster.hashAt(version), body }
    const entry = await signatures.sign(self.key, fields, envelopes)
    const frame = parseDocumentFrame(documentFrame('append', 0, encodeLogEntry(entry)))
    await edge.server.receive(client, frame!)
    await document.pass(200)
    expect(roster.version).toBe(version + 1)
  }

  // A new invitation replaces each removed one, so every removal has as many envelopes.
  for (let round = 0; round < 6; round++) {
    const ended = new Writer().u16(1).u16(roster.active.at(-1)!.number).done()
    const body = concat([ended, honest.body.slice(ended.length)])
    await append('remove', body, round % 2 === 0 ? honest.envelopes : [])
    await append('invite', invitation.body, [])
  }

  expect(releasedBytes).toBeLessThanOrEqual(KEY_ENVELOPE_BYTES)
})

it('after a member leaves, the next admin to connect rotates the keys, and that member cannot decrypt the new ones', async () => {
  const document = await create()
  const bob = await document.admit('bob', 'write')
  close(document.owner)
  const { membership } = replicaOf(bob)
  document.changeRoster(replicaOf(bob), () => membership.changes.leave())
  await document.pass(2_000)
  await document.owner.openTab()
  await document.pass(5_000)
  const { roster } = document.edge.server.log
  expect(await membership.add(roster.entries.map(encodeLogEntry))).toBe(true)
  expect([roster.epoch, membership.roster.epoch, membership.keys]).toEqual([1, 1, undefined])
})

/**
 * Makes the admin sign Bob's removal, but delays sending it until the edge has acknowledged the
 * letters that Bob types.
 */
async function crossRemoval(document: SimulatedDocument, bob: SimulatedDevice, letters: string) {
  const admin = replicaOf(document.owner)
  const typed = Promise.withResolvers<void>()
  const attempts = { count: 0 }
  document.changeRoster(admin, async () => {
    const entry = await admin.membership.changes.remove(bob.access.self.id, 0)
    if (entry !== undefined) {
      attempts.count++
    }

    return typed.promise.then(() => entry)
  })

  await type(document, bob, letters)
  typed.resolve()
  return attempts
}

it('removing a member preserves the edits that the edge acknowledged while the admin was signing the removal', async () => {
  const document = await create()
  const bob = await document.admit('bob', 'write')
  const invitation = await document.invite('read')
  await document.pass(2_000)
  const attempts = await crossRemoval(document, bob, 'abc')
  await document.pass(2_000)
  close(document.owner, bob)
  const { log } = document.edge.server

  // The log has only three entries, so no other writer had to upload the letters again.
  expect([log.roster.epoch, log.head.seq, attempts.count]).toEqual([1, 3, 2])
  expect(bodyOf(await document.admit('carol', invitation)).toString()).toBe('abc')
})

it('a writer that appends constantly cannot delay its removal', async () => {
  const document = await create()
  const admin = replicaOf(document.owner)
  const mallory = await document.admit('mallory', 'write')
  const { membership, logSync } = replicaOf(mallory)

  for (let step = 0; step < 200; step++) {
    logSync.send(
      documentFrame(
        'append',
        0,
        encodeLogEntry(await membership.sign('edit', Uint8Array.of(step))),
      ),
    )

    if (step === 50) {
      document.changeRoster(admin, () => admin.membership.changes.remove(mallory.access.self.id, 0))
    }

    await document.pass(10)
  }

  expect(document.edge.server.log.roster.epoch).toBe(1)
})

it('the log accepts edits again if an admin sends an outdated removal and never retries it', async () => {
  const document = await create()
  const { edge, owner } = document
  const bob = await document.admit('bob', 'write')
  await document.pass(2_000)
  await crossRemoval(document, bob, 'a')
  document.cancelRosterChanges(replicaOf(owner))
  await document.pass(1_000)
  bodyOf(bob).insert(1, 'b')
  await document.pass(REMOVAL_PAUSE_MS - 2_000)
  expect(edge.server.log.head.seq).toBe(1)
  await document.pass(REMOVAL_PAUSE_MS)
  expect([edge.server.log.head.seq, replicaOf(bob).storedCopy.pending.size]).toEqual([2, 0])
})

it('an update with an empty struct is ignored', async () => {
  const document = await create()
  const { owner } = document
  const { membership, logSync } = replicaOf(await document.admit('bob', 'write'))
  const append = async (update: Uint8Array) => {
    const entry = await membership.sign(
      'edit',
      (await membership.keys?.seal('edit', update)) as Uint8Array,
    )
    logSync.send(documentFrame('edit', 0, await membership.keys?.sealLive(update, false)))
    logSync.send(documentFrame('append', 0, encodeLogEntry(entry)))
    await document.pass(2_000)
  }

  await append(Uint8Array.of(1, 1, 2, 0, 0x21, 1, 1, 0x6d, 1, 0x7a, 0, 0))
  await type(document, owner, 'a')
  expect([replicaOf(owner).isDamaged, document.edge.server.log.head.seq]).toEqual([false, 2])
})

it("a document reopens after an edit that breaks Yjs, and removing the edit's author protects new members", async () => {
  const document = await create()
  const { owner } = document
  const mallory = (await document.admit('mallory', 'write', HostileDevice)) as HostileDevice
  await type(document, mallory, 'a')
  await type(document, owner, 'b')
  const { membership, logSync } = replicaOf(mallory)
  const sealed = (await membership.keys?.seal('edit', harmfulUpdate())) as Uint8Array
  logSync.send(documentFrame('append', 0, encodeLogEntry(await membership.sign('edit', sealed))))
  await document.pass(2_000)
  close(mallory)
  const damaged = replicaOf(owner)

  // The damaged tab stays open, and must not sync its damaged content to the new tab.
  const second = (await owner.openTab()).replica
  document.changeRoster(second, () => second.membership.changes.remove(mallory.access.self.id, 0))
  second.doc.getText('body').insert(2, 'c')
  await document.pass(10_000)
  const carol = await document.admit('carol', 'read')
  expect([damaged, second, replicaOf(carol)].map(({ isDamaged }) => isDamaged)).toEqual([
    true,
    false,
    false,
  ])

  expect(bodyOf(carol).toString()).toBe('abc')
})

it('the client reports its internal exceptions as internal errors, rather than blaming the edge or a peer', async () => {
  const document = await create()
  const { edge, owner } = document
  const bob = await document.admit('bob', 'write')
  const [bug, presenceBug] = [new TypeError('a bug'), new TypeError('another bug')]
  const { keys } = replicaOf(bob).membership
  replicaOf(bob).logSync.send(
    documentFrame('presence', 0, await keys?.seal('presence bob', Uint8Array.of(9))),
  )
  await document.pass(1_000)
  replicaOf(owner).presence.receive = () => {
    throw presenceBug
  }
  replicaOf(bob).presence.update({ name: 'Bob' })
  await document.pass(1_000)
  replicaOf(owner).membership.add = () => Promise.reject(bug)
  await type(document, bob, 'a')
  expect([replicaOf(owner).logSync.problem, edge.errors]).toEqual(['internal', [presenceBug, bug]])
})

it("the edge cannot pass off one member's presence as another's", async () => {
  const document = await create()
  const { edge, owner } = document
  const bob = await document.admit('bob', 'write')
  const socket = [...edge.server.clients].at(-1) as LogClient
  socket.sender = () => ({ id: 'carol', connectionId: 'tab' })
  edge.hibernate()

  replicaOf(bob).presence.update({ name: 'Bob' })
  await document.pass(1_000)

  expect(replicaOf(owner).presence.peers).toMatchObject([{ id: 'bob' }])
})

it('refuses an oversized presence that arrives over a link', async () => {
  const document = await create()
  const { edge, owner } = document
  const bob = await document.admit('bob', 'write')
  await document.settle([owner, bob]) // The owner ignores peers that it does not know as members.
  edge.unreachable.add('bob')
  edge.cut('bob')
  link(document, [tabOf(owner), tabOf(bob)])
  await document.pass(1_000)

  // This gets around the sender's own check, as a modified client would.
  const sendUnchecked = async (text: string) => {
    Object.assign(replicaOf(bob).presence.ownPresence, { text })
    replicaOf(bob).presenceSync.announce()
    await document.pass(1_000)
  }

  await sendUnchecked('x'.repeat(60_000))
  await sendUnchecked('x'.repeat(70_000))

  const { peers } = replicaOf(owner).presence
  expect(peers).toMatchObject([{ id: 'bob', via: 'direct' }])
  expect(peers[0]?.presence.text).toHaveLength(60_000)
})

it('a document at its size limit requests a checkpoint, and then accepts the waiting edits', async () => {
  const document = await create()
  const { edge, owner } = document
  await document.admit('bob', 'write')
  edge.settings.bytesMax = edge.server.log.bytes + 15_000
  edge.hibernate()
  await type(document, owner, 'abcdefgh')
  expect(edge.server.log.checkpoint.seq).toBeGreaterThan(0)
})

it('a page of the log needs only one signature for all entries from the same tab', async () => {
  const document = await create()
  await type(document, document.owner, 'a'.repeat(15))
  const entries = document.edge.server.log.entriesAfter(0)
  expect([entries.length, concat(entries).length < 6_000]).toEqual([15, true])
})

it('a device reloads the log after a stored row is damaged, and keeps its unsent edits', async () => {
  const document = await create()
  const { edge, owner } = document
  await type(document, owner, 'abc')
  edge.isDown = true
  edge.cut()

  for (let i = 0; i < 600; i++) {
    bodyOf(owner).insert(3, 'x')
  }

  await document.pass(1_000)
  close(owner)
  expect(owner.values.size).toBeLessThan(200)
  const rows = [...owner.values.keys()].filter((key) => /^(log\/.*\/2\/|roster)/.test(key))
  for (const key of rows) {
    owner.values.delete(key)
  }

  edge.isDown = false
  await owner.openTab()
  await document.settle([owner])
  expect([rows.length, bodyOf(owner).toString()]).toEqual([2, `abc${'x'.repeat(600)}`])
})

it('a member that is cut off from the edge learns of a removal from a peer, and then ignores the removed member', async () => {
  const document = await create()
  const { edge, owner } = document
  const [bob, eve] = [await document.admit('bob', 'write'), await document.admit('eve', 'write')]
  await document.settle([bob])

  for (const { name } of [bob, eve]) {
    edge.unreachable.add(name)
  }

  edge.cut()
  link(document, [tabOf(bob), tabOf(eve)])
  link(document, [tabOf(bob), tabOf(owner)])
  document.changeRoster(replicaOf(owner), () =>
    replicaOf(owner).membership.changes.remove(eve.access.self.id, 0),
  )
  await document.pass(20_000)
  await type(document, owner, 'a')
  bodyOf(eve).insert(0, 'e')
  bodyOf(bob).insert(1, 'b')
  await document.pass(2_000)
  expect([owner, bob, eve].map((device) => bodyOf(device).toString())).toEqual(['ab', 'ab', 'e'])
})

it('a deleted document accepts no edits, and the edge erases its content after a week', async () => {
  const document = await create(2)
  const { edge, owner } = document
  const bob = await document.admit('bob', 'admin')
  const mallory = await document.admit('mallory', 'write')
  await type(document, owner, 'abc')
  const [admin, writer] = [replicaOf(owner).membership, replicaOf(mallory).membership]
  expect(admin.roster.planChange(await writer.sign('delete', NO_BYTES))).toBeUndefined()
  edge.unreachable.add('bob')
  edge.cut('bob')
  bodyOf(bob).insert(0, 'offline')
  document.changeRoster(replicaOf(owner), () => admin.changes.delete())
  await document.pass(5_000)
  edge.unreachable.clear()
  edge.restart()
  await document.pass(60_000)

  for (const device of [owner, bob, mallory]) {
    expect(replicaOf(device).logSync.problem).toBe('deleted')
  }

  const results: unknown[] = []
  const send = (frame: Uint8Array) => results.push(RESULTS[parseDocumentFrame(frame)?.number ?? 0])
  const record = { id: owner.access.id, address: 0, slot: 0 }
  const sender = () => ({ id: 'ada', connectionId: 'tab' })
  const socket = { record, send, sender, deniedRights: () => 0, save() {}, close() {} }
  const client = { ...WITHOUT_LOGINS_OR_BUDGETS, ...socket }
  edge.server.add(client)

  for (const kind of ['edit', 'checkpoint', 'delete'] as const) {
    const payload = encodeLogEntry(await admin.sign(kind, NO_BYTES))
    await edge.server.receive(client, { kind: 'append', number: 0, payload })
  }

  expect(results).toEqual(['not-allowed', 'not-allowed', 'not-allowed'])

  const contentKeys = () => [...edge.rows.values.keys()].filter((key) => !key.startsWith('roster/'))
  await edge.server.eraseIfDue()
  expect(contentKeys()).not.toEqual([])

  await document.pass(UNDELETE_PERIOD_MS)
  await edge.server.eraseIfDue()
  expect(contentKeys()).toEqual([])
  expect(edge.server.log.bytes).toBe(edge.server.log.rosterBytes)
})

it('a deletion that comes from a peer instead of the edge is ignored', async () => {
  const document = await create()
  const bob = await document.admit('bob', 'write')
  await document.settle([document.owner])
  document.edge.unreachable.add('ada')
  document.edge.cut('ada')
  const { membership } = replicaOf(document.owner)
  await membership.add([encodeLogEntry(await membership.changes.delete())])
  bodyOf(document.owner).insert(0, 'a')
  link(document, [...document.owner.tabs, ...bob.tabs] as [SimulatedTab, SimulatedTab])
  await document.pass(10_000)
  expect([`${bodyOf(bob)}`, replicaOf(bob).membership.roster.isDeleted]).toEqual(['a', false])
})

it("an edit by a reader's observer reaches nobody after a promotion, not even through another tab", async () => {
  const document = await create()
  const bob = await document.admit('bob', 'read')
  bodyOf(bob).observe(() => bodyOf(bob).delete(0, bodyOf(bob).length))
  await type(document, document.owner, 'a')
  replicaOf(bob).membership.acceptInvitation(await document.invite('write'))
  void replicaOf(bob).logSync.sendDue()
  await document.pass(5_000)
  await bob.openTab()
  await document.pass(120_000)
  expect([`${bodyOf(document.owner)}`, replicaOf(bob).isDiscarded]).toEqual(['a', true])
})

it("Yjs's own cleanup of formatting does not count as a reader's edit", async () => {
  const document = await create()
  const [bob, carol] = [await document.admit('bob', 'write'), await document.admit('carol', 'read')]
  let cleanups = 0
  bodyOf(carol).observe((_, { local }) => local && cleanups++)
  await type(document, document.owner, 'abc')

  for (const device of [document.owner, bob]) {
    bodyOf(device).format(0, 2, { bold: true })
  }

  await document.pass(20_000)
  expect([cleanups > 0, replicaOf(carol).hasDiverged]).toEqual([true, false])
})
