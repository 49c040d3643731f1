// Tests that members who may not write cannot show forged text to others, even though the edge
// relays whatever they send.

import { expect, it } from 'vitest'
import type { Role } from '../../../../client/features/documents/index.ts'
import type { EpochKeys } from '../../../../protocol/features/documents/crypto/keys.ts'
import { documentFrame } from '../../../../protocol/features/documents/frames.ts'
import { INVITATION_LIFETIME_MS } from '../../../../protocol/features/documents/limits.ts'
import { type DocumentCopy, openCopy } from '../../../sim/clients/document-copy.ts'
import { errorCode, SECOND } from '../../../sim/clients/team.ts'
import { HostileClient } from '../hostile-client.ts'
import { FORBIDDEN_UPDATE, hasForbiddenEdit } from '../hostile-updates.ts'
import { appendedKind, crash, insert, resultFrame, startScene, sync, type } from '../scene.ts'

const isFooled = ({ document }: DocumentCopy) => hasForbiddenEdit(document.doc)

const forgeLive = async (keys: EpochKeys, isSigned = true) =>
  documentFrame('edit', 0, await keys.sealLive(FORBIDDEN_UPDATE, isSigned))

/** Ada is the admin, Bob is an honest reader, and Eve is hostile. */
async function setUp(role: Role) {
  const { scene, team, log, ada } = await startScene()
  const bob = await scene.admit('bob', 'read')
  const eve = await HostileClient.admit(scene, 'eve', role)
  await sync(ada, bob)

  const relay = async (frame: Uint8Array) => {
    scene.broadcast(frame)
    await team.advance(SECOND)
  }

  return { scene, team, log, ada, bob, eve, relay }
}

it.each([
  { role: 'read', isAccepted: false },
  { role: 'write', isAccepted: true },
] as const)('shows a live edit only if a writer has made it ($role)', async (each) => {
  const { ada, bob, eve, relay } = await setUp(each.role)
  for (const isSigned of [false, true]) {
    await relay(await forgeLive(eve.keys, isSigned))
  }

  expect([ada, bob].map(isFooled)).toEqual([each.isAccepted, each.isAccepted])
})

it('the edge appends an edit only if both the role and the token allow it', async () => {
  const { scene, log } = await startScene()
  const attackers = [
    await HostileClient.admit(scene, 'reader', 'read'),
    await HostileClient.admit(scene, 'muted', 'write', { access: { rights: ['join'] } }),
    await HostileClient.admit(scene, 'writer', 'write'),
  ]

  const results: unknown[] = []
  for (const attacker of attackers) {
    results.push(await attacker.appendEdit(FORBIDDEN_UPDATE))
  }

  expect([results, log.head.seq]).toEqual([['not-allowed', 'not-allowed', 'ok'], 1])
})

it("shows a writer's keystrokes to readers before they are in the log", async () => {
  const { scene, team, log, ada } = await startScene()
  const readers = [await scene.admit('bob', 'read'), await scene.admit('cy', 'write')] as const
  await scene.changeRole(readers[1], 'read')
  await sync(...readers)

  scene.wire(ada).toEdge = (frame, pass) => appendedKind(frame) || pass(frame)
  await insert(ada, 'a')
  await team.advance(SECOND)

  expect([readers.map(({ text }) => text), log.head.seq]).toEqual([['a', 'a'], 0])
})

it.each(['demoted', 'removed'])(
  'ignores the live and backdated edits of a writer who was %s',
  async (how) => {
    const { scene, log, ada, bob, eve, relay } = await setUp('write')
    const oldKeys = eve.keys
    const backdated = await eve.edit(FORBIDDEN_UPDATE)

    await (how === 'demoted' ? scene.changeRole(eve, 'read') : scene.remove(eve))
    await eve.catchUp()

    for (const keys of [oldKeys, eve.keys]) {
      await relay(await forgeLive(keys))
    }

    await log.forceEdit(backdated)
    await type(ada, 'a')
    await sync(bob)

    expect([bob.text, ...[ada, bob].map(isFooled)]).toEqual(['a', false, false])
  },
)

it("ignores a reader's live edit while its victim has the role of a writer, but not yet the keys", async () => {
  const { scene, team, bob, eve } = await setUp('read')
  const forged = await forgeLive(eve.keys)

  // Bob takes a while to decrypt his new keys, and gets forgeries all that time.
  bob.tab.page.cryptoMs = 50
  for (let afterMs = 0; afterMs < 2 * SECOND; afterMs += 5) {
    team.world.after(afterMs, () => scene.wire(bob).inject(forged))
  }

  await scene.changeRole(bob, 'write')
  await team.advance(30 * SECOND)

  expect([bob.document.role, isFooled(bob)]).toEqual(['write', false])
})

it('does not report a demotion as done if the edge refuses the rotation that completes it', async () => {
  const { scene, log, ada, eve } = await setUp('write')
  const wire = scene.wire(ada)
  wire.toEdge = (frame, pass) =>
    appendedKind(frame) === 'remove' ? wire.inject(resultFrame('not-allowed')) : pass(frame)

  const code = await errorCode(scene.changeRole(eve, 'read'))
  expect([code, log.acl.epoch]).toEqual(['not-allowed', 0])
})

it.each([
  { what: 'has joined', hasJoined: true },
  { what: 'is an expired invitation', hasJoined: false },
])('syncs with a linked peer only if it is a member (its key $what)', async ({ hasJoined }) => {
  const { scene, team, ada } = await startScene({ hasLinks: true })
  const bob = await scene.admit('bob', 'read')
  await type(ada, ['secret'])

  // An invitation's holder can use its key as an identity. Here, the identity is invited instead.
  const admin = await HostileClient.admit(scene, 'admin', 'admin')
  const { self } = await HostileClient.open(scene, await scene.openTab('eve'))
  const invitation = hasJoined ? await admin.newKeys() : self
  await admin.append(await admin.invite(invitation, 'write', team.world.nowMs))
  if (hasJoined) {
    await admin.append(await admin.takePlace('join', invitation, self))
  }

  await crash(ada, bob, admin)
  team.device('eve').crash()
  await team.advance(INVITATION_LIFETIME_MS + SECOND)

  const victim = await scene.open('ada')
  await openCopy(await scene.openTab('bob'), scene.url)
  const eve = await HostileClient.open(scene, await scene.openTab('eve'))
  await eve.linkTo(victim)
  await eve.greet(victim)
  await eve.tellSealed(victim, 'update', await eve.keys.seal('peer', FORBIDDEN_UPDATE))
  await team.advance(5 * SECOND)

  expect([eve.overheard.length > 0, isFooled(victim)]).toEqual([hasJoined, hasJoined])
})

it("known limit: a writer from whom the edge hides a removal appends the removed writer's edit as its own", async () => {
  const { scene, team, ada, eve } = await setUp('write')
  const cy = await scene.admit('cy', 'write')
  const wire = scene.wire(cy)

  wire.toClient = () => {}
  await scene.remove(eve)
  wire.inject(await forgeLive(eve.keys))
  await team.advance(SECOND)

  wire.toClient = undefined
  team.edge.restart(0)
  await team.until(() => isFooled(ada))
})
