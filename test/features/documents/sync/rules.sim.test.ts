// Tests the document rules that only apply after weeks, or when a member is malicious or a device
// is damaged.

import { describe, expect, it, vi } from 'vitest'
import { concat, equalBytes } from '../../../../protocol/core/base/formats/bytes.ts'
import { NO_BYTES } from '../../../../protocol/core/base/units.ts'
import type { ServiceEnv } from '../../../../protocol/core/edge/service-object.ts'
import { openEpochs, presenceUse } from '../../../../protocol/features/documents/crypto/keys.ts'
import {
  documentFrame,
  parseDocumentFrame,
  parsePage,
} from '../../../../protocol/features/documents/frames.ts'
import {
  REMOVAL_PAUSE_MS,
  UNDELETE_PERIOD_MS,
} from '../../../../protocol/features/documents/limits.ts'
import { openCopy } from '../../../sim/clients/document-copy.ts'
import { currentRealm } from '../../../sim/clients/platform/realm.ts'
import { DAY, MINUTE, SECOND, type Team } from '../../../sim/clients/team.ts'
import { appendFrame, HostileClient } from '../hostile-client.ts'
import { EMPTY_UPDATE, harmfulUpdate, updateOf } from '../hostile-updates.ts'
import { appendedKind, crash, insert, startScene, sync, type } from '../scene.ts'

describe('the ACL', () => {
  it('takes an invitation for seven days, even from a peer that is already a member', async () => {
    const { scene, team, ada } = await startScene()
    const reader = await HostileClient.admit(scene, 'bob', 'read')
    const [early, late] = [await scene.invite('read'), await scene.invite('admin')]
    await crash(ada, reader)

    await team.advance(6 * DAY)
    await crash(await scene.open('carol', early))
    await team.advance(2 * DAY)

    const bob = await HostileClient.open(scene, await scene.openTab('bob'))
    const join = await bob.takePlace('join', await scene.keysOfInvitation(late))
    expect(await bob.append(join)).toBe('not-allowed')
    await expect(scene.open('dave', late)).rejects.toMatchObject({ code: 'not-allowed' })
  })

  it("refuses a join with another peer's key, a copied access hash, and changes made by a writer", async () => {
    const { scene, ada } = await startScene()
    const invitation = await scene.keysOfInvitation(await scene.invite('write'))
    const bob = await HostileClient.admit(scene, 'bob', 'write')
    const [victim, own] = [await bob.newKeys(), await bob.newKeys()]
    const { accessKey } = await scene.keysOf(ada.tab)

    const entries = [
      await bob.remove([bob.slotOf(invitation)]),
      await bob.sign('delete'),
      await bob.takePlace('join', invitation, { ...own, id: victim.id }),
      await bob.takePlace('join', invitation, {
        ...victim,
        key: { ...own.key, publicKey: victim.key.publicKey },
      }),
      await bob.takePlace('join', invitation, { ...own, accessKey }),
    ]
    for (const entry of entries) {
      expect(await bob.append(entry)).toBe('not-allowed')
    }

    expect(await bob.append(await bob.takePlace('join', invitation, own))).toBe('ok')
  })

  it('gets new keys from the next admin to connect after a member has left', async () => {
    const { scene, log, ada } = await startScene()
    const bob = await scene.admit('bob', 'write')
    const bobsKeys = await scene.keysOf(bob.tab)
    await crash(ada)

    await bob.run(({ members }) => members.remove(bob.tab.waypost.id))
    expect(log.acl.epoch).toBe(0)
    await scene.open('ada')

    const { acl, slot, suite } = await scene.memberWith(bobsKeys)
    const epochs = await openEpochs(suite, acl, slot, bobsKeys)
    expect([acl.epoch, epochs[1]]).toEqual([1, undefined])
  })

  it('of a deleted document takes nothing more, and the edge erases the content after a week', async () => {
    const { scene, team, log, ada } = await startScene({
      vars: { TEST_DOCUMENT_CHECKPOINT_ENTRIES: 2 },
    })
    const bob = await scene.admit('bob', 'admin')
    const eve = await HostileClient.admit(scene, 'eve', 'admin')
    await type(ada, 'abc')

    scene.wire(bob).cut()
    await bob.append('offline', 'device')
    await ada.run((document) => document.delete())
    scene.wire(bob).mend()
    await bob.expectClosed('deleted')

    await eve.catchUp()
    for (const kind of ['edit', 'checkpoint', 'delete'] as const) {
      expect(await eve.append(await eve.sign(kind))).toBe('not-allowed')
    }

    const contentKeys = () =>
      [...log.backUp().keys()].filter((key) => /^(entry|checkpoint|backups)/.test(key))
    await crash(ada, bob, eve)
    await team.advance(UNDELETE_PERIOD_MS - DAY)
    expect(contentKeys()).not.toEqual([])

    await team.advance(DAY)
    expect(contentKeys()).toEqual([])
  })
})

/** Lets a test see the calls of the ledger, and answer them in its place. */
function interceptLedger(
  team: Team,
  answer: (method: string, args: readonly unknown[]) => unknown,
) {
  const services = team.edge.env.SERVICE_OBJECTS as ServiceEnv['SERVICE_OBJECTS']
  const { getByName } = services

  services.getByName = (name) => ({
    run: async (method, args) =>
      (name.endsWith('#ledger') && answer(method, args)) || getByName(name).run(method, args),
  })
}

describe('a removal', () => {
  it('needs no allowance, unless it is padded', async () => {
    const { scene, team, log } = await startScene()
    const bob = await scene.admit('bob', 'write')
    const admin = await HostileClient.admit(scene, 'admin', 'admin')
    await type(bob, 'more edits than the slack covers')

    // The edge forgets what it has drawn in advance when the day ends.
    await crash(scene.admin, bob)
    admin.tab.device.suspend()
    await team.advance(DAY)
    admin.tab.device.resume()
    await admin.catchUp()
    interceptLedger(team, (method) => method === 'draw' && { exhausted: 'the allowance' })

    const slot = admin.acl.members[1]!
    const retained = log.tail.map(({ hash }) => hash)
    expect(await admin.append(await admin.remove(Array(201).fill(slot), retained))).toBe('quota')
    expect(await admin.append(await admin.remove([slot], retained))).toBe('ok')
  })

  it('preserves the edits that the edge acknowledged while it was on its way', async () => {
    const { scene, team, log, ada } = await startScene()
    const bob = await scene.admit('bob', 'write')
    const invitation = await scene.invite('read')

    const attempts: (() => void)[] = []
    scene.wire(ada).toEdge = (frame, pass) => {
      const isFirstRemoval =
        appendedKind(frame) === 'remove' && attempts.push(() => pass(frame)) === 1
      return isFirstRemoval || pass(frame)
    }

    ada.tab.start(() => ada.document.members.remove(bob.tab.waypost.id))
    await team.until(() => attempts.length > 0)
    await type(bob, 'abc')
    attempts[0]?.()
    await team.advance(2 * SECOND)
    await crash(ada, bob)

    // The log has only three entries, so no other writer had to upload the letters again.
    expect([log.acl.epoch, log.head.seq, attempts.length]).toEqual([1, 3, 2])
    expect((await scene.open('carol', invitation)).text).toBe('abc')
  })

  it('cannot be delayed by a writer that appends constantly', async () => {
    const { scene, team, log, ada } = await startScene()
    const mallory = await HostileClient.admit(scene, 'mallory', 'write')

    // This stays within the socket's rate limit.
    for (let step = 0; step < 95; step++) {
      mallory.send(appendFrame(await mallory.sign('edit', Uint8Array.of(step))))

      if (step === 10) {
        ada.tab.start(() => ada.document.members.remove(mallory.tab.waypost.id))
      }

      await team.advance(15)
    }

    expect(log.acl.epoch).toBe(1)
  })

  it('that is outdated and never retried pauses the log only briefly', async () => {
    const { scene, team, log, ada } = await startScene()
    const admin = await HostileClient.admit(scene, 'admin', 'admin')
    await type(ada, 'a')
    expect(await admin.append(await admin.remove(admin.acl.slots.slice(0, 1)), 1)).toBe('stale')

    await insert(ada, 'b')
    await team.advance(REMOVAL_PAUSE_MS - SECOND)
    expect(log.head.seq).toBe(1)

    await team.advance(REMOVAL_PAUSE_MS)
    expect([log.head.seq, ada.document.saved]).toEqual([2, 'edge'])
  })

  it('withdraws the share of each slot that the member had', async () => {
    const { scene, ada } = await startScene()
    const admin = await HostileClient.admit(scene, 'admin', 'admin')
    const eve = await HostileClient.admit(scene, 'eve', 'read')
    const spare = await eve.newKeys()
    await eve.append(await eve.takePlace('replace', eve.self, spare))
    await sync(ada)

    for (const keys of [eve.self, spare]) {
      await admin.catchUp()
      expect(await admin.append(await admin.add(admin.slotOf(keys), 'write'))).toBe('ok')
    }

    const withdrawn = new Set<string>()
    ada.tab.page.intercept = ({ method, url }, forward) => {
      if (method === 'DELETE' && url.includes(`${scene.id}/shares/`)) {
        withdrawn.add(url)
      }

      return forward()
    }

    await sync(ada)
    await scene.remove(eve)
    expect(withdrawn.size).toBe(2)
  })

  it('reaches a member that is cut off from the edge through a peer', async () => {
    const { scene, team, ada } = await startScene({ hasLinks: true })
    const [bob, eve] = [await scene.admit('bob', 'write'), await scene.admit('eve', 'write')]
    await team.advance(5 * SECOND)

    scene.wire(bob).cut()
    scene.wire(eve).cut()
    await insert(eve, '1')
    await bob.expectText('1')

    await scene.remove(eve)
    await type(ada, 'a')
    await bob.expectText('1a')
    await insert(eve, 'e')
    await insert(bob, 'b')
    await team.advance(2 * SECOND)

    expect([ada.text, bob.text, eve.text]).toEqual(['1ab', '1ab', '1e'])
  })
})

describe('a malicious update', () => {
  it('with an empty struct is ignored', async () => {
    const { scene, team, log, ada } = await startScene()
    const bob = await HostileClient.admit(scene, 'bob', 'write')
    const update = Uint8Array.of(1, 1, 2, 0, 0x21, 1, 1, 0x6d, 1, 0x7a, 0, 0)
    await bob.sendLive(update)
    await bob.appendEdit(update)
    await team.advance(2 * SECOND)

    await type(ada, 'a')
    expect([ada.document.error, log.head.seq]).toEqual([undefined, 2])
  })

  it('that breaks Yjs damages only open copies, and removing its author protects new members', async () => {
    const { scene, team, ada } = await startScene()
    const mallory = await HostileClient.admit(scene, 'mallory', 'write')
    await mallory.appendEdit(updateOf(1, (doc) => doc.getText().insert(0, 'a')))
    await sync(ada)
    await type(ada, 'b')
    scene.expectsBrokenYjs = true
    await mallory.appendEdit(harmfulUpdate())
    await team.advance(2 * SECOND)

    // The damaged tab stays open, and must not sync its damaged content to the new tab.
    const second = await scene.open('ada')
    scene.admin = second
    await scene.remove(mallory)
    await type(second, 'c')
    const carol = await scene.admit('carol', 'read')

    const errors = [ada, second, carol].map(({ document }) => document.error?.code)
    expect(errors).toEqual(['damaged', undefined, undefined])
    expect([ada.text, carol.text]).toEqual(['ab', 'abc'])
  })

  it('that reaches a damaged copy is not uploaded again when a checkpoint leaves it out', async () => {
    const { scene, team, log } = await startScene()
    const mallory = await HostileClient.admit(scene, 'mallory', 'write')
    scene.expectsBrokenYjs = true

    // The first one does the damage.
    for (const _ of [1, 2]) {
      await mallory.appendEdit(harmfulUpdate())
      await team.advance(2 * SECOND)
    }

    await mallory.appendCheckpoint(EMPTY_UPDATE)
    await team.advance(MINUTE)

    expect([log.checkpoint.seq, log.head.seq]).toEqual([2, 2])
  })
})

it('the client reports its own exception as an internal error, and blames peers only for malformed data', async () => {
  const { scene, team, ada } = await startScene()
  const bob = await HostileClient.admit(scene, 'bob', 'write')
  const { page, waypost } = ada.tab
  const uncaught = vi.spyOn(page, 'uncaught').mockImplementation(() => {})

  const malformed = await bob.keys.seal(presenceUse(bob.tab.waypost.id), Uint8Array.of(9))
  bob.send(documentFrame('presence', 0, malformed))
  await team.advance(SECOND)
  expect([ada.document.error, uncaught.mock.calls]).toEqual([undefined, []])

  // All pages and the edge share one suite.
  const bug = new TypeError('a bug')
  const { signatures } = team.sdk.getFeatureHost(waypost, 'documents').suite
  const { verify } = signatures
  vi.spyOn(signatures, 'verify').mockImplementation((...values) =>
    currentRealm() === page ? Promise.reject(bug) : verify(...values),
  )

  await bob.appendEdit(EMPTY_UPDATE)
  await team.advance(SECOND)
  expect([ada.document.error?.code, uncaught.mock.calls[0]]).toEqual(['internal', [bug]])
})

it('a page of the log needs only one signature for all entries from the same tab', async () => {
  const { scene, team, ada } = await startScene()
  await type(ada, 'a'.repeat(15))

  const phone = team.device('ada', 'phone')
  const entries: Uint8Array[] = []
  scene.wire(phone).toClient = (bytes, pass) => {
    const frame = parseDocumentFrame(bytes)
    entries.push(...(frame?.kind === 'page' ? parsePage(frame.payload).entries : []))
    pass(bytes)
  }

  await scene.open(phone)
  expect(entries).toHaveLength(15)
  expect(concat(entries).length).toBeLessThan(6_000)
})

it.each([0, 1])(
  'a device reloads the log after stored rows are lost, and keeps its unsent edits (%i)',
  async (parity) => {
    const { scene, team, ada } = await startScene()
    const { device } = ada.tab
    await type(ada, 'abc')
    await team.advance(SECOND)
    const syncedRows = await scene.listStoredRows(ada.tab)

    device.goOffline()
    await ada.run(({ doc }) => {
      for (let count = 0; count < 600; count++) {
        doc.getText().insert(3, 'x')
      }
    })
    await crash(ada)

    const tab = await scene.openTab(device)
    const rows = await scene.listStoredRows(tab)
    expect(rows.size).toBeLessThan(200)

    // A row that has been written since may hold the unsent edits.
    const unchanged = [...syncedRows].filter(([key, bytes]) =>
      equalBytes(bytes, rows.get(key) ?? NO_BYTES),
    )
    const lost = unchanged.filter((_, index) => index % 2 === parity)
    expect(lost).not.toEqual([])

    const { storage } = team.sdk.getFeatureHost(tab.waypost, 'documents')
    await tab.run(() => storage.commit(new Map(lost.map(([key]) => [key, undefined]))))
    tab.crash()

    device.goOnline()
    expect((await scene.open(device)).text).toBe(`abc${'x'.repeat(600)}`)
  },
)

it("an edit by a reader's observer reaches nobody after a promotion, not even through another tab", async () => {
  const { scene, team, ada } = await startScene()
  const bob = await scene.admit('bob', 'read')
  const text = bob.document.doc.getText()
  text.observe(() => text.delete(0, text.length))
  await type(ada, 'a')
  await team.advance(SECOND)

  await scene.changeRole(bob, 'write')
  await team.advance(5 * SECOND)
  await openCopy(await scene.openTab('bob'), scene.url)
  await team.advance(2 * MINUTE)

  expect([ada.text, bob.document.error?.code]).toEqual(['a', 'discarded'])
})

it("Yjs's own cleanup of formatting does not count as a reader's edit", async () => {
  const { scene, team, ada } = await startScene()
  const [bob, carol] = [await scene.admit('bob', 'write'), await scene.admit('carol', 'read')]
  let cleanups = 0
  carol.document.doc.getText().observe((_, { local }) => local && cleanups++)
  await type(ada, 'abc')
  await sync(bob)

  for (const writer of [ada, bob]) {
    await writer.run(({ doc }) => doc.getText().format(0, 2, { bold: true }))
  }

  await team.advance(20 * SECOND)
  expect([cleanups > 0, carol.document.error, carol.document.saved]).toEqual([
    true,
    undefined,
    'edge',
  ])
})
