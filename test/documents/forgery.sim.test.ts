// Tests that members who may not write cannot show forged text to others, even though the edge
// relays whatever they send.

import { expect, it } from 'vitest'
import * as Y from 'yjs'
import type { Replica } from '../../client/documents/replica.ts'
import type { LogClient } from '../../durable-objects/documents/log-client.ts'
import { DENIED } from '../../protocol/core/wire/frame-registry.ts'
import type { EpochKeys } from '../../protocol/documents/crypto/keys.ts'
import { EntrySignatures } from '../../protocol/documents/crypto/signatures.ts'
import { type DocumentRole, encodeLogEntry } from '../../protocol/documents/entry.ts'
import { documentFrame } from '../../protocol/documents/frames.ts'
import { INVITATION_LIFETIME_MS } from '../../protocol/documents/limits.ts'
import type { RosterSlot } from '../../protocol/documents/roster-slot.ts'
import { link, SimulatedDevice } from './simulation/device.ts'
import { SimulatedDocument } from './simulation/document.ts'
import { FORBIDDEN, forbiddenUpdate } from './simulation/hostile-device.ts'

const replicaOf = ({ replica }: SimulatedDevice) => replica as Replica
const keysOf = (device: SimulatedDevice) => replicaOf(device).membership.keys as EpochKeys
const isFooled = (device: SimulatedDevice) => replicaOf(device).doc.getMap('marks').has(FORBIDDEN)

/** Ada is the admin, Bob is an honest reader, and Eve is hostile. */
async function create(role: DocumentRole) {
  const document = await SimulatedDocument.create(1)
  const { owner: ada, edge } = document
  await document.settle([ada])
  const [bob, eve] = [await document.admit('bob', 'read'), await document.admit('eve', role)]
  await document.settle([ada, bob])
  const admin = replicaOf(ada)
  const relay = async (frame: Uint8Array) => {
    for (const client of edge.server.clients) {
      client.send(documentFrame('edit', 0, frame))
    }

    await document.pass(1_000)
  }

  const changeRole = ({ access }: SimulatedDevice, to: DocumentRole) =>
    document.changeRoster(admin, () =>
      admin.membership.changes.addMember(
        admin.membership.roster.find(access.self.id) as RosterSlot,
        to,
        0,
      ),
    )

  return { document, edge, admin, ada, bob, eve, relay, changeRole }
}

it("ignores a reader's live edits, with or without a signature", async () => {
  const { ada, bob, eve, relay } = await create('read')
  for (const isSigned of [false, true]) {
    await relay(await keysOf(eve).sealLive(forbiddenUpdate(), isSigned))
  }

  expect([ada, bob].map(isFooled)).toEqual([false, false])
})

it.each([
  { role: 'read', deniedRights: 0, appended: 0 },
  { role: 'write', deniedRights: DENIED.send, appended: 0 },
  { role: 'write', deniedRights: 0, appended: 1 },
] as const)(
  'the edge appends $appended edits for the role $role with the denied rights $deniedRights',
  async ({ role, deniedRights, appended }) => {
    const { document, edge, eve } = await create(role)
    const { membership, logSync } = replicaOf(eve)
    for (const socket of edge.server.clients) {
      socket.deniedRights = () => deniedRights
    }

    const edit = await membership.sign('edit', await keysOf(eve).seal('edit', forbiddenUpdate()))
    logSync.send(documentFrame('append', 0, encodeLogEntry(edit)))
    await document.pass(1_000)

    expect(edge.server.log.head.seq).toBe(appended)
  },
)

it("shows a writer's keystrokes to a reader before they are in the log", async () => {
  const { document, edge, ada, bob, eve, changeRole } = await create('write')
  changeRole(eve, 'read')
  await document.pass(5_000)
  edge.settings.bytesMax = 0
  edge.hibernate()
  replicaOf(ada).doc.getText('body').insert(0, 'a')
  await document.pass(1_000)
  const texts = [bob, eve].map((device) => replicaOf(device).doc.getText('body').toString())
  expect([texts, edge.server.log.head.seq]).toEqual([['a', 'a'], 0])
})

it.each(['demoted', 'removed'])(
  'ignores the live and backdated edits of a writer who was %s',
  async (how) => {
    const { document, edge, admin, ada, bob, eve, relay, changeRole } = await create('write')
    const old = keysOf(eve)
    const backdated = await replicaOf(eve).membership.sign(
      'edit',
      await old.seal('edit', forbiddenUpdate()),
    )

    if (how === 'demoted') {
      changeRole(eve, 'read')
    } else {
      document.changeRoster(admin, () => admin.membership.changes.remove(eve.access.self.id, 0))
    }

    await document.pass(5_000)

    for (const keys of [old, keysOf(eve)]) {
      await relay(await keys.sealLive(forbiddenUpdate(), true))
    }

    const { log } = edge.server
    const signatures = new EntrySignatures(document.suite, ada.access.id, log.roster)
    log.append(backdated, await signatures.positionAfter(log.head, backdated), [], 0)
    edge.cut()
    await document.settle([ada, bob])
    expect([ada, bob].map(isFooled)).toEqual([false, false])
  },
)

it("ignores a reader's live edit while its victim is being promoted, and has the role but not yet the keys of a writer", async () => {
  const { document, bob, eve, relay, changeRole } = await create('read')
  replicaOf(bob).membership.openKeys = async () => {}
  changeRole(bob, 'write')
  await document.pass(5_000)
  await relay(await keysOf(eve).sealLive(forbiddenUpdate(), true))
  expect([replicaOf(bob).membership.isWriter, isFooled(bob)]).toEqual([true, false])
})

it('does not report a demotion as done if the edge refuses the rotation that completes it', async () => {
  const { document, edge, eve, changeRole } = await create('write')
  const { roster } = edge.server.log
  const socket = [...edge.server.clients].find(({ record }) => record.slot === 0) as LogClient
  socket.deniedRights = () => (roster.needsNewKeys ? DENIED.send : 0)
  const change = changeRole(eve, 'read')
  await document.pass(5_000)
  expect([change.outcome, roster.epoch]).toEqual(['not-allowed', 0])
})

it('exchanges nothing with a linked peer that uses an expired invitation as its identity', async () => {
  const document = await SimulatedDocument.create(1)
  const { owner: ada, edge } = document
  replicaOf(ada).doc.getText('body').insert(0, 'secret')
  await document.settle([ada])
  const eve = new SimulatedDevice(document, 'eve', {
    id: ada.access.id,
    self: await document.invite('write'),
  })
  await eve.openTab()
  await document.pass(1_000)
  expect(keysOf(eve), 'Eve reads the roster while the invitation is valid').toBeDefined()
  eve.kill(...eve.tabs)
  ada.kill(...ada.tabs)
  await document.pass(INVITATION_LIFETIME_MS + 1_000)
  edge.unreachable.add('eve')
  link(document, [await ada.openTab(), await eve.openTab()])
  await document.pass(5_000)
  Y.applyUpdate(replicaOf(eve).doc, forbiddenUpdate())
  await document.pass(5_000)
  expect([replicaOf(eve).doc.getText('body').toString(), isFooled(ada)]).toEqual(['', false])
})

it("known limit: a writer from whom the edge hides a removal appends the removed writer's edit as its own", async () => {
  const { document, edge, admin, ada, eve } = await create('write')
  const cy = await document.admit('cy', 'write')
  const { number } = admin.membership.roster.find(cy.access.self.id) as RosterSlot
  const socket = [...edge.server.clients].find(({ record }) => record.slot === number) as LogClient
  const { send } = socket
  socket.send = () => {}
  const old = keysOf(eve)
  document.changeRoster(admin, () => admin.membership.changes.remove(eve.access.self.id, 0))
  await document.pass(5_000)
  expect(admin.membership.roster.epoch).toBe(1)
  send(documentFrame('edit', 0, await old.sealLive(forbiddenUpdate(), true)))
  await document.pass(1_000)
  edge.cut()
  await document.settle([cy, ada])
  expect(isFooled(ada)).toBe(true)
})
