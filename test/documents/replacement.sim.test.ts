// Tests the roster entry by which a member replaces its key, and attempts to abuse it.

import { expect, it } from 'vitest'
import type { Replica } from '../../client/documents/replica.ts'
import { concat } from '../../protocol/core/base/bytes.ts'
import { NO_BYTES } from '../../protocol/core/base/units.ts'
import { type EpochKeys, openEpochs } from '../../protocol/documents/crypto/keys.ts'
import {
  type MemberKeys,
  memberKeys,
  memberRecord,
} from '../../protocol/documents/crypto/member-keys.ts'
import {
  type DocumentRole,
  KEY_ENVELOPE_BYTES,
  type LogEntry,
  parseLogEntry,
  ZERO_HASH,
} from '../../protocol/documents/entry.ts'
import { encodeMemberRecord } from '../../protocol/documents/entry-bodies.ts'
import { documentFrame, RESULTS } from '../../protocol/documents/frames.ts'
import { REPLACEMENTS_MAX } from '../../protocol/documents/roster-rules.ts'
import type { RosterSlot } from '../../protocol/documents/roster-slot.ts'
import { link, SimulatedDevice, type SimulatedTab } from './simulation/device.ts'
import { SimulatedDocument } from './simulation/document.ts'

const replicaOf = ({ replica }: SimulatedDevice) => replica as Replica
const bodyOf = (device: SimulatedDevice) => replicaOf(device).doc.getText('body')
const newKeys = ({ suite, random }: SimulatedDocument) => memberKeys(suite, random.bytes(32))

async function create(role: DocumentRole) {
  const document = await SimulatedDocument.create(1)
  await document.settle([document.owner])
  const bob = await document.admit('bob', role)
  await document.settle([document.owner])

  return { document, roster: document.edge.server.log.roster, ada: document.owner, bob }
}

/** Opens the document with new keys, on a device that also has the keys of `old`. */
async function replace(document: SimulatedDocument, old: SimulatedDevice, self?: MemberKeys) {
  const access = {
    id: old.access.id,
    self: self ?? (await newKeys(document)),
    former: [old.access.self],
  }

  const device = new SimulatedDevice(document, `${old.name}+`, access)
  await device.openTab()
  await document.pass(10_000)

  return device
}

it.each(['read', 'write', 'admin'] as const)(
  'a member keeps the role %s, and its old key loses everything',
  async (role) => {
    const { document, roster, ada, bob } = await create(role)
    bodyOf(ada).insert(0, 'a')

    if (role !== 'read') {
      bodyOf(bob).insert(0, 'a')
    }

    await document.settle([ada, bob])
    const before = bodyOf(ada).toString()
    const oldSlot = roster.find(bob.access.self.id) as RosterSlot
    const next = await replace(document, bob)
    bodyOf(ada).insert(before.length, 'b')
    await document.settle([ada, next])
    expect(roster.members.map((slot) => slot.role)).toEqual(['admin', role])
    expect([bodyOf(next).toString(), bodyOf(bob).toString()]).toEqual([`${before}b`, before])
    expect(replicaOf(bob).logSync.problem).toBe('refused')
    expect(roster.epoch).toBe(1)
    const opened = await openEpochs(document.suite, roster, oldSlot, bob.access.self)
    expect(
      opened,
      'the old key has no keys for the new epoch, even with help from the edge',
    ).toEqual([])
    expect(
      replicaOf(await replace(document, bob)).membership.slot,
      'a thief comes too late',
    ).toBeUndefined()
    expect(bodyOf(await document.admit('cy', 'read')).toString()).toBe(`${before}b`)
  },
)

it.each(['refuses', 'ignores'])(
  'an admin who has replaced its key sends no edit under the stolen keys while the edge %s the rotation',
  async (how) => {
    const { document, roster, ada, bob } = await create('admin')
    const { server } = document.edge
    const receive = server.receive.bind(server)
    server.receive = (client, frame) => {
      if (frame.kind !== 'append' || parseLogEntry(frame.payload).kind !== 'remove') {
        return receive(client, frame)
      }

      if (how === 'refuses') {
        client.send(documentFrame('result', RESULTS.indexOf('not-allowed')))
      }

      return undefined
    }

    const next = await replace(document, bob)
    bodyOf(next).insert(0, 'a')
    await document.pass(10_000)
    expect([roster.epoch, server.log.head.seq, bodyOf(ada).toString()]).toEqual([0, 0, ''])

    if (how === 'refuses') {
      expect(replicaOf(next).logSync.problem).toBe('read-only')
    }

    // A linked member would append the edit under the same keys.
    document.edge.unreachable.add(next.name)
    document.edge.cut()
    link(document, [...ada.tabs, ...next.tabs] as [SimulatedTab, SimulatedTab])
    await document.pass(5_000)
    bodyOf(next).insert(1, 'b')
    await document.pass(5_000)
    expect(bodyOf(ada).toString()).toBe('')

    server.receive = receive
    document.edge.unreachable.clear()
    document.edge.cut()
    await document.settle([next, ada])
    expect([roster.epoch, bodyOf(ada).toString()]).toEqual([1, 'ab'])
  },
)

it('an admin whose old and new keys are both members sends no edit while the edge keeps the old one from leaving', async () => {
  const { document, ada, bob } = await create('admin')
  const invited = await document.admit('invited', 'admin')
  invited.kill(...invited.tabs)
  const { server } = document.edge
  const receive = server.receive.bind(server)
  server.receive = (client, frame) => (frame.kind === 'append' ? undefined : receive(client, frame))
  const next = await replace(document, bob, invited.access.self)
  bodyOf(next).insert(0, 'a')
  await document.pass(5_000)
  expect(bodyOf(bob).toString()).toBe('')

  server.receive = receive
  document.edge.cut()
  await document.settle([next, ada])
  expect([bodyOf(ada).toString(), bodyOf(bob).toString()]).toEqual(['a', ''])
})

it("the thief of an admin's key cannot outlast the replacement by putting its own sealing key into another member's slot", async () => {
  const { document, roster, ada, bob } = await create('admin')
  const cy = await document.admit('cy', 'read')
  await document.settle([bob])
  const [stolen, thief] = [replicaOf(bob), await newKeys(document)]
  const { sealingKey } = await memberRecord(document.suite, thief)
  const cysSlot = () => roster.find(cy.access.self.id) as RosterSlot
  const record = encodeMemberRecord({ ...cysSlot(), sealingKey })
  const body = concat([Uint8Array.of(0), record, ZERO_HASH])
  const entries = [await stolen.membership.sign('add', body)]
  document.changeRoster(stolen, async () => entries.pop())
  await document.pass(10_000)

  await document.settle([await replace(document, bob), ada])
  expect([roster.epoch, roster.members.length]).toEqual([1, 3])
  const epochsOf = async (keys: MemberKeys) =>
    (await openEpochs(document.suite, roster, cysSlot(), keys)).length
  expect({ thief: await epochsOf(thief), cy: await epochsOf(cy.access.self) }).toEqual({
    thief: 0,
    cy: 2,
  })
})

it('a reader who replaces its key learns no write key, and can remove nobody', async () => {
  const { document, roster, ada, bob } = await create('read')
  ada.kill(...ada.tabs)
  const { membership } = replicaOf(await replace(document, bob))
  expect([roster.epoch, roster.needsNewKeys, membership.slot?.role]).toEqual([0, true, 'read'])
  const rotation = concat([new Uint8Array(64), ZERO_HASH])
  expect(roster.planChange(await membership.sign('remove', rotation))).toBeUndefined()
  await ada.openTab()
  await document.pass(10_000)
  expect([roster.epoch, roster.needsNewKeys]).toEqual([1, false])
  const [readers, admins] = [
    membership.keys as EpochKeys,
    replicaOf(ada).membership.keys as EpochKeys,
  ]
  expect(await readers.openLive(await admins.sealLive(Uint8Array.of(1), true))).toBeDefined()
  expect(await admins.openLive(await readers.sealLive(Uint8Array.of(1), true))).toBeUndefined()
})

it('a replacement needs the consent of the new key, and cannot take the place of another member', async () => {
  const { document, ada, bob } = await create('read')
  const { membership } = replicaOf(bob)
  const verify = async (target: MemberKeys, prover: MemberKeys, kind: 'join' | 'replace') => {
    const record = await memberRecord(document.suite, target)
    const envelope = new Uint8Array(KEY_ENVELOPE_BYTES)
    const slot = membership.slot?.number ?? 0
    const body = await membership.signatures.joinBody(prover.key, kind, slot, record, envelope)

    return membership.signatures.verifyChange((await membership.sign('replace', body)) as LogEntry)
  }

  const other = await newKeys(document)
  expect(await verify(other, other, 'replace')).toMatchObject({ added: { role: 'read' } })
  expect(await verify(other, bob.access.self, 'replace')).toBeUndefined()
  expect(await verify(other, other, 'join')).toBeUndefined()
  expect(await verify(ada.access.self, ada.access.self, 'replace')).toBeUndefined()
})

it('a reader can neither fill the roster nor evade its removal by replacing its key', async () => {
  const { document, roster, ada, bob } = await create('read')
  let current = bob

  for (let count = 0; count < REPLACEMENTS_MAX; count++) {
    current = await replace(document, current)
  }

  expect(replicaOf(current).membership.slot?.role).toBe('read')
  expect(replicaOf(await replace(document, current)).membership.slot).toBeUndefined()
  const admin = replicaOf(ada)
  document.changeRoster(admin, () =>
    admin.membership.changes.remove(bob.access.self.id, document.world.nowMs),
  )
  await document.pass(10_000)
  expect(roster.members).toHaveLength(1)
})

it.each([
  ['read', 'write'],
  ['write', 'read'],
] as const)(
  'if the old key may %s and the new one has been invited to %s, one writer remains',
  async (oldRole, role) => {
    const { document, roster, bob } = await create(oldRole)
    const invited = await document.admit('invited', role)
    invited.kill(...invited.tabs)
    const next = await replace(document, bob, invited.access.self)
    await document.settle([next])
    expect(roster.members.slice(1)).toMatchObject([{ id: invited.access.self.id, role: 'write' }])
  },
)

it('nobody can take over a password-protected document', async () => {
  const { owner } = await SimulatedDocument.create(1)
  const creation = { salt: owner.access.creation?.salt ?? NO_BYTES, role: 'write' as const }
  const document = new SimulatedDocument(2, { ...owner.access, creation })
  await document.owner.openTab()
  await document.settle([document.owner])
  await replace(document, document.owner)
  expect(document.edge.server.log.roster.version).toBe(1)
})
