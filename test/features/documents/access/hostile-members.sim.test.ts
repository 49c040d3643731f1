// Tests attacks by members with a modified client. They try to make peers accept changes that the
// edge would refuse, or to make other members upload their edits for them.

import { expect, it } from 'vitest'
import * as Y from 'yjs'
import type { ClientReport } from '../../../../client/core/base/status-report.ts'
import type { Role } from '../../../../client/features/documents/index.ts'
import { MIB, NO_BYTES } from '../../../../protocol/core/base/units.ts'
import { type DocumentCopy, openCopy } from '../../../sim/clients/document-copy.ts'
import { DAY, MINUTE, SECOND, type TabOptions } from '../../../sim/clients/team.ts'
import { HostileClient } from '../hostile-client.ts'
import { FORBIDDEN_UPDATE, hasForbiddenEdit, updateOf } from '../hostile-updates.ts'
import { crash, frameKind, insert, startScene, sync, type } from '../scene.ts'

const countMembers = ({ document }: DocumentCopy) => document.members.list().length

/** Ada is the admin. Eve is a hostile member, and has a link to her. */
async function setUp(role: Role, options?: TabOptions) {
  const { scene, team, log, ada } = await startScene({ hasLinks: true })
  const eve = await HostileClient.admit(scene, 'eve', role, options)
  await eve.linkTo(ada)

  const cutOff = async (copy: DocumentCopy) => {
    scene.wire(copy).cut()
    await team.advance(SECOND)
  }

  return { scene, team, log, ada, eve, cutOff }
}

/** Two valid entries for the same version of the ACL. */
const signTwoLeaves = async (member: HostileClient) => ({
  forPeers: await member.sign('leave'),
  forEdge: await member.sign('leave', NO_BYTES, { schema: 1 }),
})

it.each(['stays open', 'is opened again'])(
  'a reader that signs two entries for one version cannot break a document that %s',
  async (how) => {
    const { scene, team, ada, eve, cutOff } = await setUp('read')
    const { forPeers, forEdge } = await signTwoLeaves(eve)
    await cutOff(ada)
    await eve.tellAclEntry(ada, forPeers)
    await team.until(() => countMembers(ada) === 1)
    expect(await eve.append(forEdge)).toBe('ok')

    let writer = ada
    if (how === 'is opened again') {
      await crash(ada)
      writer = await openCopy(await scene.openTab('ada'), scene.url)
    }

    scene.wire(ada).mend()
    await type(writer, 'a')
    await crash(writer)

    await scene.open('ada')
    expect((await scene.admit('bob', 'read')).text).toBe('a')
  },
)

it('a member that keeps resending a conflicting ACL entry cannot stop others from saving edits or rotating the keys', async () => {
  const { scene, team, log, ada, eve, cutOff } = await setUp('read')
  const { forPeers, forEdge } = await signTwoLeaves(eve)
  await cutOff(ada)
  await eve.append(forEdge)
  await eve.tellAclEntry(ada, forPeers)
  await team.until(() => countMembers(ada) === 1)

  scene.wire(ada).mend()
  await insert(ada, 'a')

  for (const endMs = team.world.nowMs + 30 * SECOND; team.world.nowMs < endMs;) {
    await eve.tellAclEntry(ada, forPeers)
    await team.advance(100)
  }

  expect([ada.document.saved, log.acl.epoch]).toEqual(['edge', 1])
})

it("a connected member can still save edits after a peer sends it an ACL entry that the edge doesn't have", async () => {
  const { team, log, ada, eve } = await setUp('read')
  await eve.tellAclEntry(ada, await eve.sign('leave'))
  await team.until(() => countMembers(ada) === 1)

  await type(ada, 'a')
  expect([log.head.seq, log.acl.members.length]).toEqual([1, 1])
})

it('a member never discards an entry that the edge has confirmed, so a used invitation cannot be reused', async () => {
  const { scene, team, log, ada } = await startScene()
  const invitation = await scene.invite('admin')
  const backup = log.backUp()
  const bob = await scene.open('bob', invitation)
  await sync(ada)
  await crash(ada, bob)

  log.restore(backup)
  await scene.open('mallory', invitation)

  const { document } = await openCopy(await scene.openTab('ada'), scene.url)
  await team.advance(5 * SECOND)
  expect(document.error?.code).toBe('unverified')
})

it.each([
  { change: 'invite', maySend: false },
  { change: 'invite', maySend: true },
  { change: 'remove', maySend: false },
  { change: 'remove', maySend: true },
])('an admin can $change through a peer only with the `send` right ($maySend)', async (each) => {
  const access = each.maySend ? {} : { rights: ['join' as const] }
  const { scene, team, log, ada, eve, cutOff } = await setUp('admin', { access })
  const bob = await HostileClient.admit(scene, 'bob', 'write')
  await sync(ada)
  await eve.catchUp()

  const { version } = log.acl
  const entry = await (each.change === 'invite'
    ? eve.invite(await eve.newKeys(), 'write', team.world.nowMs)
    : eve.remove([eve.slotOf(bob.self)]))

  await cutOff(ada)
  await eve.tellAclEntry(ada, entry)
  await team.advance(SECOND)
  scene.wire(ada).mend()
  await sync(ada)

  expect(log.acl.version).toBe(each.maySend ? version + 1 : version)
})

it.each([
  { days: 6, role: 'admin' },
  { days: 8, role: 'read' },
])('a peer can join with an invitation only until it expires ($days days)', async (each) => {
  const { scene, team, ada, eve } = await setUp('read')
  const invitation = await scene.keysOfInvitation(await scene.invite('admin'))
  await crash(ada, eve)
  await team.advance(each.days * DAY)

  const victim = await scene.open('ada')
  const attacker = await HostileClient.open(scene, await scene.openTab('eve'))
  await attacker.linkTo(victim)
  await attacker.tellAclEntry(victim, await attacker.takePlace('join', invitation))
  await team.advance(5 * SECOND)

  expect(victim.document.members.list().map(({ role }) => role)).toEqual(['admin', each.role])
})

it('a deletion that comes from a peer instead of the edge is ignored', async () => {
  const { scene, team, log, ada, eve, cutOff } = await setUp('admin')
  await cutOff(ada)
  await eve.tellAclEntry(ada, await eve.sign('delete'))
  await eve.tellSealed(ada, 'update', await eve.keys.seal('peer', FORBIDDEN_UPDATE))
  await team.until(() => hasForbiddenEdit(ada.document.doc))

  scene.wire(ada).mend()
  await sync(ada)
  expect(log.acl.isDeleted).toBe(false)
})

it('a member cannot fake the success of its removal with a `leave` that the edge never gets', async () => {
  const { scene, team, log, ada, eve } = await setUp('write')
  const leave = await eve.sign('leave')
  const replace = await eve.takePlace('replace', eve.self, await eve.newKeys())

  // The edge's announcement of the replacement is slow to reach the admin.
  scene.wire(ada).toClient = (frame, pass) =>
    frameKind(frame) === 'page' ? team.world.after(5 * SECOND, () => pass(frame)) : pass(frame)
  expect(await eve.append(replace)).toBe('ok')
  await eve.tellAclEntry(ada, leave)
  await team.until(() => countMembers(ada) === 1)

  await ada.run(({ members }) => members.remove(eve.tab.waypost.id, { timeoutMs: 2 * MINUTE }))
  expect(log.acl.members).toHaveLength(1)
})

it("counts a peer's malformed messages as dropped, and goes on syncing with it", async () => {
  const { team, ada, eve } = await setUp('write')
  const countDropped = () => (ada.tab.waypost.status().report as ClientReport).drops.malformed

  const stateVector = Uint8Array.of(0)
  const messages = [
    { kind: 'update', version: 1, isOffline: false, stateVector },
    { kind: 'hello', version: 1, isOffline: 'no', stateVector },
    { kind: 'other', epoch: 0, roster: [], sealed: NO_BYTES },
    { kind: 'update', epoch: 0, roster: [NO_BYTES], sealed: NO_BYTES },
  ]
  for (const message of messages) {
    await eve.tell(ada, message)
  }

  await eve.tellSealed(ada, 'update', await eve.keys.seal('peer', FORBIDDEN_UPDATE))
  await team.until(() => hasForbiddenEdit(ada.document.doc))
  expect(await ada.tab.run(countDropped)).toBe(messages.length)
})

/** Eve sends live edits of a given size, and never appends them to the log. */
async function startFreeloader() {
  const { scene, team, log, ada } = await startScene()
  const eve = await HostileClient.admit(scene, 'eve', 'write')
  const doc = Object.assign(new Y.Doc(), { clientID: 1 })

  const sendLive = (bytes: number) => {
    const before = Y.encodeStateVector(doc)
    doc.getArray('junk').push([new Uint8Array(bytes)])
    return eve.sendLive(Y.encodeStateAsUpdate(doc, before))
  }

  return { scene, team, log, ada, eve, sendLive }
}

it("a writer uploads only about 4 MiB of another writer's unsaved live edits, and still receives that writer's saved edits", async () => {
  const { team, log, ada, eve, sendLive } = await startFreeloader()

  for (let step = 0; step < 120; step++) {
    await sendLive(60_000)

    if (step % 10 === 0) {
      await insert(ada, 'a')
    }

    await team.advance(500)
  }

  await eve.appendEdit(updateOf(2, (doc) => doc.getText().insert(0, 'e')))
  await team.advance(MINUTE)
  await sync(ada)

  expect(log.bytes).toBeGreaterThan(3 * MIB)
  expect(log.bytes).toBeLessThan(4.2 * MIB)
  expect([...ada.text].sort().join('')).toBe(`${'a'.repeat(12)}e`)
})

it('an hour of small live edits makes another writer append only a few entries, and no edit is lost', async () => {
  const { scene, team, log, sendLive } = await startFreeloader()

  for (let step = 0; step < 720; step++) {
    await sendLive(1)
    await team.advance(5 * SECOND)
  }

  await team.advance(6 * MINUTE)
  expect(log.head.seq).toBeLessThan(150)

  const { document } = await scene.admit('bob', 'read')
  expect(document.doc.getArray('junk').length).toBe(720)
})
