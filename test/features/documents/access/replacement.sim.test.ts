// Tests the ACL entry by which a member replaces its key, and attempts to abuse it.

import { expect, it } from 'vitest'
import type { Role } from '../../../../client/features/documents/index.ts'
import { toBase64url } from '../../../../protocol/core/base/formats/encoding.ts'
import { REPLACEMENTS_MAX } from '../../../../protocol/features/documents/acl-rules.ts'
import { documentId } from '../../../../protocol/features/documents/crypto/document-id.ts'
import { openEpochs } from '../../../../protocol/features/documents/crypto/keys.ts'
import {
  type MemberKeys,
  memberKeys,
  memberRecord,
} from '../../../../protocol/features/documents/crypto/member-keys.ts'
import { openCopy } from '../../../sim/clients/document-copy.ts'
import { SECOND, type Tab } from '../../../sim/clients/team.ts'
import { HostileClient } from '../hostile-client.ts'
import {
  appendedKind,
  crash,
  insert,
  resultFrame,
  Scene,
  type SceneOptions,
  startScene,
  sync,
  type,
} from '../scene.ts'

async function setUp(role: Role, options?: SceneOptions) {
  const { scene, team, log, ada } = await startScene(options)
  const tab = await scene.openTab('bob')
  const bob = await openCopy(tab, await scene.invite(role))
  const oldKeys = await scene.keysOf(tab)
  await sync(bob, ada)

  /**
   * Replaces Bob's identity, and resolves to a tab of the new one on the same device. We leave out
   * the move of his documents, so this one moves only when that tab opens it.
   */
  async function replaceIdentity(): Promise<Tab> {
    const secret = () => team.secret('bob', 2)
    await bob.close()
    await tab.run((waypost) => team.sdk.runReplacement(waypost, { secret }, async () => undefined))
    tab.crash()

    return scene.openTab('bob', { version: 2 })
  }

  /** Makes a tab's identity a member, without opening the document in it. */
  async function inviteIdentity(newTab: Tab, newRole: Role): Promise<MemberKeys> {
    const keys = await scene.keysOf(newTab)
    const invitation = await scene.keysOfInvitation(await scene.invite(newRole))
    const helper = await HostileClient.open(scene, await scene.openTab('helper'))
    expect(await helper.append(await helper.takePlace('join', invitation, keys))).toBe('ok')

    return keys
  }

  const open = (newTab: Tab) => openCopy(newTab, scene.url)
  return { scene, team, log, ada, bob, oldKeys, replaceIdentity, inviteIdentity, open }
}

it.each(['read', 'write', 'admin'] as const)(
  'a member keeps the role %s, and its old key loses everything',
  async (role) => {
    const { scene, team, log, ada, bob, oldKeys, replaceIdentity, open } = await setUp(role)
    await type(role === 'read' ? ada : bob, 'a')

    const next = await open(await replaceIdentity())
    await team.advance(10 * SECOND)
    await type(ada, 'b')
    await next.expectText('ab')
    expect([log.acl.epoch, log.acl.members.map((slot) => slot.role)]).toEqual([1, ['admin', role]])

    // Even with help from the edge, the old key opens no new keys, and a thief comes too late.
    const thief = await HostileClient.open(scene, await scene.openTab('thief'), oldKeys)
    expect(await openEpochs(scene.suite, thief.acl, thief.slot, oldKeys)).toEqual([])

    const replaced = thief.acl.entries.find(({ kind }) => kind === 'replace')
    expect(await thief.append(await thief.sign('replace', replaced?.body))).toBe('not-allowed')
    expect((await scene.admit('cy', 'read')).text).toBe('ab')
  },
)

it.each(['refuses', 'ignores'])(
  'an admin who has replaced its key sends no edit under the stolen keys while the edge %s the rotation',
  async (how) => {
    const { scene, team, log, ada, bob, replaceIdentity, open } = await setUp('admin', {
      hasLinks: true,
    })
    const wires = [scene.wire(ada), scene.wire(bob)]
    for (const wire of wires) {
      wire.toEdge = (frame, pass) => {
        if (appendedKind(frame) !== 'remove') {
          pass(frame)
        } else if (how === 'refuses') {
          wire.inject(resultFrame('not-allowed'))
        }
      }
    }

    const next = await open(await replaceIdentity())
    await insert(next, 'a')
    await team.advance(10 * SECOND)
    expect([log.acl.epoch, log.head.seq, ada.text]).toEqual([0, 0, ''])

    if (how === 'refuses') {
      expect(next.document.error?.code).toBe('read-only')
      expect(next.tab.page.directMessages).toBeGreaterThan(0)
    }

    // A linked member would append the edit under the same keys.
    scene.wire(next).cut()
    team.edge.restart(0)
    await team.advance(10 * SECOND)
    await insert(next, 'b')
    await team.advance(5 * SECOND)
    expect(ada.text).toBe('')

    for (const wire of wires) {
      wire.toEdge = undefined
      wire.mend()
    }

    team.edge.restart(0)
    await team.until(() => ada.text === 'ab')
    expect(log.acl.epoch).toBe(1)
  },
)

it('an admin whose old and new keys are both members sends no edit while the edge keeps the old one from leaving', async () => {
  const { scene, team, ada, replaceIdentity, inviteIdentity } = await setUp('admin')
  const tab = await replaceIdentity()
  await inviteIdentity(tab, 'admin')

  const wire = scene.wire(tab)
  const ignored: Uint8Array[] = []
  wire.toEdge = (frame, pass) =>
    appendedKind(frame) === 'leave' ? ignored.push(frame) : pass(frame)

  const next = await tab.run((waypost) => team.sdk.openPrivateDocument(waypost, scene.url))
  await team.advance(2 * SECOND)
  await tab.run(() => next.doc.getText().insert(0, 'a'))
  await team.advance(5 * SECOND)
  expect([ignored.length > 0, ada.text]).toEqual([true, ''])

  wire.toEdge = undefined
  team.edge.restart(0)
  await team.until(() => ada.text === 'a')
  expect([scene.log.acl.epoch, scene.log.acl.members.length]).toEqual([1, 2])
})

it.each([
  ['read', 'write'],
  ['write', 'read'],
] as const)(
  'if the old key may %s and the new one has been invited to %s, one writer remains',
  async (oldRole, role) => {
    const { log, replaceIdentity, inviteIdentity, open } = await setUp(oldRole)
    const tab = await replaceIdentity()
    const { id } = await inviteIdentity(tab, role)

    await sync(await open(tab))
    expect(log.acl.members.slice(1)).toMatchObject([{ id, role: 'write' }])
  },
)

it("the thief of an admin's key cannot put its own sealing key into another member's slot", async () => {
  const { scene } = await startScene()
  const cy = await HostileClient.admit(scene, 'cy', 'read')
  const thief = await HostileClient.admit(scene, 'bob', 'admin')
  const { sealingKey } = await memberRecord(scene.suite, await thief.newKeys())
  const slot = thief.slotOf(cy.self)

  expect(await thief.append(await thief.add({ ...slot, sealingKey }, 'read'))).toBe('not-allowed')
  expect(await thief.append(await thief.add(slot, 'read'))).toBe('ok')
})

it('a reader who replaces its key learns no write key, and can remove nobody', async () => {
  const { scene, team, log, ada, replaceIdentity, open } = await setUp('read')
  const adasKeys = await scene.keysOf(ada.tab)
  await crash(ada)

  const next = await open(await replaceIdentity())
  await sync(next)
  const reader = await HostileClient.open(scene, next.tab)
  expect([log.acl.epoch, log.acl.needsNewKeys, next.document.role]).toEqual([0, true, 'read'])
  expect(await reader.append(await reader.remove([]))).toBe('not-allowed')

  await scene.open('ada')
  await team.advance(SECOND)
  await reader.catchUp()
  expect([log.acl.epoch, log.acl.needsNewKeys]).toEqual([1, false])

  const admin = await scene.memberWith(adasKeys)
  const update = Uint8Array.of(1)
  expect(await reader.keys.openLive(await admin.keys.sealLive(update, true))).toEqual(update)
  expect(await admin.keys.openLive(await reader.keys.sealLive(update, true))).toBeUndefined()
})

it('a replacement needs the consent of the new key, and cannot take the place of another member', async () => {
  const { scene, ada } = await startScene()
  const bob = await HostileClient.admit(scene, 'bob', 'read')
  const other = await bob.newKeys()
  const unwilling = { ...other, key: { ...bob.self.key, publicKey: other.key.publicKey } }
  const { body: joinBody } = await bob.takePlace('join', bob.self, other)

  const entries = [
    await bob.takePlace('replace', bob.self, unwilling),
    await bob.sign('replace', joinBody),
    await bob.takePlace('replace', bob.self, await scene.keysOf(ada.tab)),
  ]
  for (const entry of entries) {
    expect(await bob.append(entry)).toBe('not-allowed')
  }

  expect(await bob.append(await bob.takePlace('replace', bob.self, other))).toBe('ok')
})

it('a reader can neither fill the ACL nor evade its removal by replacing its key', async () => {
  const { scene, log, ada } = await startScene()
  const bob = await HostileClient.admit(scene, 'bob', 'read')

  const results: unknown[] = []
  for (let current = bob.self; results.length <= REPLACEMENTS_MAX;) {
    const next = await bob.newKeys()
    await sync(ada)
    await bob.catchUp()
    results.push(await bob.append(await bob.takePlace('replace', current, next)))
    current = next
  }

  expect(results).toEqual([...Array(REPLACEMENTS_MAX).fill('ok'), 'not-allowed'])

  await scene.remove(bob)
  expect(log.acl.members).toHaveLength(1)
})

it('nobody can take over a password-protected document', async () => {
  const scene = await Scene.start()
  const { suite } = scene
  const [sharedKeys, salt] = [await memberKeys(suite, suite.random(32)), suite.random(32)]
  scene.id = toBase64url(await documentId(suite.hash, sharedKeys.id, salt))

  const user = await HostileClient.open(scene, await scene.openTab('eve'), sharedKeys)
  expect(await user.append(await user.create(salt, 'write'))).toBe('ok')

  const replacement = await user.takePlace('replace', sharedKeys, await user.newKeys())
  expect(await user.append(replacement)).toBe('not-allowed')
})
