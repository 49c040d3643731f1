// Tests attacks by members with a modified client. They try to make peers accept changes that the
// edge would refuse, or to make other members upload their edits for them.

import { expect, it } from 'vitest'
import * as Y from 'yjs'
import type { Replica } from '../../client/documents/replica.ts'
import type { SyncPeer } from '../../client/documents/sync-peer.ts'
import type { LogClient } from '../../durable-objects/documents/log-client.ts'
import { encodeCbor } from '../../protocol/core/base/cbor.ts'
import { DAY_MS, MIB, NO_BYTES } from '../../protocol/core/base/units.ts'
import { DENIED } from '../../protocol/core/wire/frame-registry.ts'
import { memberKeys, memberRecord } from '../../protocol/documents/crypto/member-keys.ts'
import {
  encodeLogEntry,
  KEY_ENVELOPE_BYTES,
  type LogEntry,
} from '../../protocol/documents/entry.ts'
import { documentFrame, parseDocumentFrame } from '../../protocol/documents/frames.ts'
import type { SimulatedDevice } from './simulation/device.ts'
import { SimulatedDocument } from './simulation/document.ts'

const replicaOf = ({ replica }: SimulatedDevice) => replica as Replica
const bodyOf = (device: SimulatedDevice) => replicaOf(device).doc.getText('body')

async function create(role: 'read' | 'write' | 'admin') {
  const document = await SimulatedDocument.create(1)
  await document.settle([document.owner])
  const eve = await document.admit('eve', role)
  await document.settle([document.owner])

  return { document, edge: document.edge, ada: document.owner, eve }
}

/** Delivers a roster entry to a device as a linked peer would. */
function sendByLink(
  from: SimulatedDevice,
  to: SimulatedDevice,
  entry: LogEntry | undefined,
  denied = 0,
) {
  const peer: SyncPeer = {
    name: from.name,
    id: from.access.self.id,
    deniedRights: () => denied,
    send: () => {},
  }

  const roster = [encodeLogEntry(entry as LogEntry)]
  replicaOf(to).peers.add(peer)
  replicaOf(to).receiveFromPeer(
    peer,
    encodeCbor([{ kind: 'update', epoch: 0, roster, sealed: NO_BYTES }], 'message'),
  )
}

async function reopen(document: SimulatedDocument, device: SimulatedDevice): Promise<void> {
  await document.pass(1_000)
  device.kill(...device.tabs)
  await device.openTab()
}

it.each(['stays open', 'is opened again'])(
  'a reader that signs two entries for one version cannot break a document that %s',
  async (how) => {
    const { document, edge, ada, eve } = await create('read')
    const { membership, logSync } = replicaOf(eve)
    edge.unreachable.add(ada.name)
    edge.cut(ada.name)
    sendByLink(eve, ada, await membership.sign('leave', NO_BYTES))
    logSync.send(
      documentFrame(
        'append',
        0,
        encodeLogEntry(await membership.sign('leave', NO_BYTES, { schema: 1 })),
      ),
    )

    await (how === 'stays open' ? document.pass(1_000) : reopen(document, ada))
    edge.unreachable.clear()
    bodyOf(ada).insert(0, 'a')
    await document.settle([ada])
    await reopen(document, ada)
    expect(bodyOf(await document.admit('bob', 'read')).toString()).toBe('a')
  },
)

it('a member that keeps resending a conflicting roster entry cannot stop others from saving edits or rotating the keys', async () => {
  const { document, edge, ada, eve } = await create('read')
  const { membership, logSync } = replicaOf(eve)
  const [forPeers, forEdge] = [
    await membership.sign('leave', NO_BYTES),
    await membership.sign('leave', NO_BYTES, { schema: 1 }),
  ]
  edge.unreachable.add(ada.name)
  edge.cut(ada.name)
  logSync.send(documentFrame('append', 0, encodeLogEntry(forEdge)))
  await document.pass(1_000)
  edge.unreachable.clear()
  bodyOf(ada).insert(0, 'a')

  for (let round = 0; round < 150; round++) {
    sendByLink(eve, ada, forPeers)
    await document.pass(200)
  }

  const { storedCopy, membership: adas } = replicaOf(ada)
  expect({ unsaved: storedCopy.pending.size, epoch: adas.roster.epoch }).toEqual({
    unsaved: 0,
    epoch: 1,
  })
})

it("a connected member can still save edits after a peer sends it a roster entry that the edge doesn't have", async () => {
  const { document, ada, eve } = await create('read')
  sendByLink(eve, ada, await replicaOf(eve).membership.sign('leave', NO_BYTES))
  await document.pass(1_000)
  bodyOf(ada).insert(0, 'a')
  await document.settle([ada])
})

it('a member never discards an entry that the edge has confirmed, so a used invitation cannot be reused', async () => {
  const { document, edge, ada } = await create('read')
  const invitation = await document.invite('admin')
  const backup = new Map(edge.rows.values)
  const bob = await document.admit('bob', invitation)
  await document.settle([ada])
  await document.pass(1_000)

  for (const device of [ada, bob]) {
    device.kill(...device.tabs)
  }

  edge.restart(backup)
  await document.admit('mallory', invitation)
  await ada.openTab()
  await document.pass(5_000)
  expect(replicaOf(ada).logSync.problem).toBe('unverified')
})

it('a peer without the `send` right cannot invite others', async () => {
  const { document, edge, ada, eve } = await create('admin')
  const { version } = edge.server.log.roster
  const guest = await memberKeys(document.suite, document.random.bytes(32))
  sendByLink(
    eve,
    ada,
    await replicaOf(eve).membership.changes.invite(guest, 'write', 0),
    DENIED.send,
  )
  await document.pass(5_000)
  expect([replicaOf(ada).membership.roster.version, edge.server.log.roster.version]).toEqual([
    version,
    version,
  ])
})

it('a peer cannot join with an expired invitation', async () => {
  const { document, ada, eve } = await create('read')
  const invitation = await document.invite('admin')
  await document.settle([eve])
  await document.pass(1_000)

  for (const device of [ada, eve]) {
    device.kill(...device.tabs)
  }

  await document.pass(8 * DAY_MS)

  for (const device of [ada, eve]) {
    await device.openTab()
  }

  await document.settle([ada, eve])
  const { membership } = replicaOf(eve)
  membership.acceptInvitation(invitation)
  sendByLink(eve, ada, await membership.changes.join())
  await document.pass(5_000)
  expect(replicaOf(ada).membership.roster.find(eve.access.self.id)?.role).toBe('read')
})

/**
 * Returns a function that sends a live edit of the given size, without ever appending that edit to
 * the log.
 */
function freeloader(eve: SimulatedDevice) {
  const { membership, logSync } = replicaOf(eve)
  const doc = new Y.Doc()
  return async (bytes: number) => {
    const before = Y.encodeStateVector(doc)
    doc.getArray('junk').push([new Uint8Array(bytes)])
    logSync.send(
      documentFrame(
        'edit',
        0,
        await membership.keys?.sealLive(Y.encodeStateAsUpdate(doc, before), false),
      ),
    )
  }
}

it("a writer uploads only about 4 MiB of another writer's unsaved live edits, and still receives that writer's saved edits", async () => {
  const { document, edge, ada, eve } = await create('write')
  const sendLive = freeloader(eve)

  for (let step = 0; step < 120; step++) {
    await sendLive(60_000)

    if (step % 10 === 0) {
      bodyOf(ada).insert(0, 'a')
    }

    await document.pass(500)
  }

  bodyOf(eve).insert(0, 'e')
  await document.settle([eve, ada])
  expect(edge.server.log.bytes).toBeGreaterThan(3 * MIB)
  expect(edge.server.log.bytes).toBeLessThan(4.2 * MIB)
  expect(bodyOf(ada).toString()).toBe(`e${'a'.repeat(12)}`)
})

it('an hour of small live edits makes another writer append only a few entries, and no edit is lost', async () => {
  const { document, edge, ada, eve } = await create('write')
  const sendLive = freeloader(eve)

  for (let step = 0; step < 720; step++) {
    await sendLive(1)
    await document.pass(5_000)
  }

  await document.pass(300_000)
  await document.settle([ada])
  expect(edge.server.log.head.seq).toBeLessThan(150)
  expect(replicaOf(await document.admit('bob', 'read')).doc.getArray('junk').length).toBe(720)
})

it('a peer without the `send` right cannot remove others', async () => {
  const { document, edge, ada, eve } = await create('admin')
  const bob = await document.admit('bob', 'write')
  await document.settle([ada, eve])
  sendByLink(
    eve,
    bob,
    await replicaOf(eve).membership.changes.remove(ada.access.self.id, 0),
    DENIED.send,
  )
  await document.pass(5_000)
  expect([replicaOf(bob).membership.roster.epoch, edge.server.log.roster.members.length]).toEqual([
    0, 3,
  ])
})

it('a member cannot fake the success of its removal with a `leave` that the edge never gets', async () => {
  const { document, edge, ada, eve } = await create('write')
  const [admin, { membership, logSync }] = [replicaOf(ada), replicaOf(eve)]
  const { suite, random } = document
  const spare = await memberKeys(suite, random.bytes(32))
  const record = await memberRecord(suite, spare)
  const envelope = new Uint8Array(KEY_ENVELOPE_BYTES)
  const slot = membership.slot?.number ?? 0
  const body = await membership.signatures.joinBody(spare.key, 'replace', slot, record, envelope)
  const [leave, replace] = [
    await membership.sign('leave', NO_BYTES),
    await membership.sign('replace', body),
  ]

  // The edge's announcement of the replacement is slow to reach the admin.
  const socket = [...edge.server.clients].find(({ record }) => record.slot === 0) as LogClient
  const { send } = socket
  socket.send = (frame) =>
    parseDocumentFrame(frame)?.kind === 'page'
      ? void document.world.after(5_000, () => send(frame))
      : send(frame)
  logSync.send(documentFrame('append', 0, encodeLogEntry(replace)))
  await document.pass(1_000)
  sendByLink(eve, ada, leave)
  await document.pass(1_000)
  document.changeRoster(admin, () => admin.membership.changes.remove(eve.access.self.id, 0))
  await document.pass(30_000)
  expect([admin.logSync.isChangingRoster, edge.server.log.roster.members.length]).toEqual([
    false,
    1,
  ])
})

it("does not pass over a peer's malformed roster entry in silence", async () => {
  const { ada } = await create('read')

  await expect(replicaOf(ada).logSync.addRoster([NO_BYTES], () => true)).rejects.toThrow()
})

it('does not report an edit as too large while the current keys are missing', async () => {
  const { document, ada } = await create('read')
  const { membership, logSync } = replicaOf(ada)

  // This happens if another tab passes on a rotation before the edge does.
  Object.defineProperty(membership, 'keys', { value: undefined })
  bodyOf(ada).insert(0, 'a')
  await document.pass(10_000)

  expect(logSync.problem).toBeUndefined()
})
