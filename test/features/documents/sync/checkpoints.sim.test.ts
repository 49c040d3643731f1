// Tests compaction, backups and the dropping of old envelopes, with members who are absent or
// hostile.

import { describe, expect, it } from 'vitest'
import * as Y from 'yjs'
import { encode, u64 } from '../../../../protocol/core/base/formats/codec.ts'
import { KIB, MIB } from '../../../../protocol/core/base/units.ts'
import { RESTORE_WINDOW_MS } from '../../../../protocol/features/documents/compaction.ts'
import {
  checkpointBody,
  encodedSize,
  KEY_ENVELOPE_BYTES,
  parseLogEntry,
} from '../../../../protocol/features/documents/entry.ts'
import {
  documentFrame,
  parseDocumentFrame,
  parsePage,
} from '../../../../protocol/features/documents/frames.ts'
import { REMOVAL_PAUSE_MS } from '../../../../protocol/features/documents/limits.ts'
import { type DocumentCopy, openCopy } from '../../../sim/clients/document-copy.ts'
import { DAY, errorCode, MINUTE, SECOND } from '../../../sim/clients/team.ts'
import { HostileClient } from '../hostile-client.ts'
import { EMPTY_UPDATE, harmfulUpdate, updateOf } from '../hostile-updates.ts'
import { crash, frameKind, type Scene, startScene, sync, type } from '../scene.ts'

async function setUp(vars: Record<string, unknown> = {}) {
  const { scene, team, log, ada } = await startScene({ vars })
  const mallory = await HostileClient.admit(scene, 'mallory', 'write')

  /** Mallory replaces the log, up to its last entry or the one at this index of its tail. */
  async function forge(content: Uint8Array, { isSealed = true, index = -1 } = {}) {
    // Only an admin may compact the log just after an admin has read it.
    await team.advance(REMOVAL_PAUSE_MS + SECOND)
    await mallory.appendEdit(EMPTY_UPDATE)

    const upTo = log.tail.at(index)
    expect(await mallory.appendCheckpoint(content, { isSealed, upTo })).toBe('ok')
  }

  const openPhone = (user = 'ada') => scene.open(team.device(user, 'phone'))
  const stateOf = ({ document }: DocumentCopy) => team.sdk.Y.encodeStateAsUpdate(document.doc)

  return { scene, team, log, ada, mallory, forge, openPhone, stateOf }
}

async function textAt(admin: DocumentCopy, dateMs: number): Promise<string> {
  const version = await admin.run((document) => document.versionAt(new Date(dateMs)))
  return version.doc.getText().toString()
}

/** Counts the parts of checkpoints that these members' devices request from now on. */
function countDownloads(scene: Scene, ...copies: DocumentCopy[]) {
  const downloads = { count: 0 }
  for (const copy of copies) {
    scene.wire(copy).toEdge = (frame, pass) => {
      downloads.count += frameKind(frame) === 'downloadCheckpoint' ? 1 : 0
      pass(frame)
    }
  }

  return downloads
}

describe('compaction', () => {
  it('lets a lone writer save indefinitely, although another ignores the requests', async () => {
    const { scene, team, log, ada, mallory, openPhone } = await setUp()
    const bob = await scene.admit('bob', 'write')
    await crash(ada)
    await team.advance(REMOVAL_PAUSE_MS)

    for (let client = 1; client <= 25; client++) {
      await mallory.appendEdit(updateOf(client, (doc) => doc.getText().insert(0, 'm')))
    }

    await type(bob, 'b'.repeat(100))
    await team.advance(5 * SECOND)

    expect(log.head.total - log.checkpoint.total).toBeLessThan(70 * KIB)
    expect(log.backUp().size).toBeLessThan(80)
    expect((await openPhone()).text).toHaveLength(125)
  })

  it('works for content that fills most of the size limit', async () => {
    const { ada, openPhone } = await setUp({ DOCUMENT_BYTES_MAX: 200_000 })

    for (const piece of ['x'.repeat(160_000), ...'y'.repeat(15)]) {
      await ada.append(piece)
    }

    expect((await openPhone()).text).toHaveLength(160_015)
  })

  it('makes room in a document at its size limit, which then accepts the waiting edits', async () => {
    const { scene, log, ada } = await setUp()
    scene.configure({ DOCUMENT_BYTES_MAX: log.bytes + 15_000 })

    for (const letter of 'abcdefgh') {
      await ada.append(letter)
    }

    expect(log.checkpoint.seq).toBeGreaterThan(0)
  })

  it("refuses a reader's checkpoint", async () => {
    const { scene, team, log, ada } = await setUp()
    const eve = await HostileClient.admit(scene, 'eve', 'read')
    await type(ada, 'a')
    await team.advance(REMOVAL_PAUSE_MS + SECOND)

    expect([await eve.appendCheckpoint(EMPTY_UPDATE), log.checkpoint.seq]).toEqual([
      'not-allowed',
      0,
    ])
  })

  it('does not let a writer delay its removal by replacing what the admin downloads', async () => {
    const { scene, team, log, ada, mallory, forge } = await setUp()
    await crash(ada)
    await forge(new Uint8Array(1_000 * KIB), { isSealed: false })

    let isDownloading = false
    scene.wire(ada).toEdge = (frame, pass) => {
      isDownloading ||= frameKind(frame) === 'downloadCheckpoint'
      pass(frame)
    }

    const tab = await scene.openTab('ada')
    tab.page.downlink.bytesPerSecond = 300 * KIB
    const { document } = await openCopy(tab, scene.url)
    tab.start(() => document.members.remove(mallory.tab.waypost.id))
    await team.until(() => isDownloading)

    await mallory.appendEdit(EMPTY_UPDATE)
    expect(await mallory.appendCheckpoint(EMPTY_UPDATE)).toBe('stale')

    await team.advance(10 * SECOND)
    expect(log.acl.epoch).toBe(1)
  })

  it('lets a background sync go on with a download that outlasts its timeout', async () => {
    const { scene, team, ada } = await setUp()
    await type(ada, ['x'.repeat(MIB)])
    await ada.close()
    await team.advance(MINUTE)

    const phone = await scene.openTab(team.device('ada', 'phone'))
    phone.page.downlink.bytesPerSecond = 16 * KIB
    await phone.run((waypost) => team.sdk.listDocuments(waypost))
    await team.advance(3 * MINUTE)
    phone.device.goOffline()

    expect((await openCopy(phone, scene.url)).text).toHaveLength(MIB)
  })
})

describe("a member that has all of a checkpoint's entries", () => {
  it('does not download it, whoever has made it', async () => {
    const { scene, team, log, ada, mallory, openPhone } = await setUp({
      TEST_DOCUMENT_CHECKPOINT_ENTRIES: 4,
    })
    const bob = await scene.admit('bob', 'write')
    const eve = await scene.admit('eve', 'read')
    const downloads = countDownloads(scene, ada, bob, eve)
    await mallory.appendEdit(Uint8Array.of(200))

    for (const writer of [ada, bob, ada]) {
      const seqBefore = log.checkpoint.seq
      await team.advance(REMOVAL_PAUSE_MS + SECOND)
      await type(writer, 'ab')
      await writer.run(({ doc }) => doc.getText().delete(0, 1))
      await type(writer, 'cd')
      await team.until(() => log.checkpoint.seq > seqBefore)
    }

    await sync(ada, bob, eve)
    expect(downloads.count).toBe(0)

    await crash(eve)
    expect((await scene.open('eve')).text).toBe('dabcdabcd')
    expect((await openPhone()).text).toBe('dabcdabcd')
  })

  it('does not download it on returning with later entries, after the keys have changed', async () => {
    const { scene, ada, mallory, forge, stateOf } = await setUp()
    const bob = await scene.admit('bob', 'read')
    await type(ada, ['good'])
    const firstEntry = stateOf(ada)
    await type(ada, '!')
    await crash(bob)

    await forge(firstEntry, { index: 0 })
    await scene.remove(mallory)
    const downloads = countDownloads(scene, bob)

    expect([(await scene.open('bob')).text, downloads.count]).toEqual(['good!', 0])
  })

  const textBy = (client: number, text: string) =>
    updateOf(client, (doc) => doc.getText().insert(0, text))
  const good = textBy(1, 'good')

  /** Mallory replaces a log that says "good", while Ada is online. */
  async function witness(content: Uint8Array, isSealed = true) {
    const steps = await setUp()
    const { scene, team, ada, mallory, forge } = steps
    await mallory.appendEdit(good)
    const goodAtMs = team.world.nowMs
    const downloads = countDownloads(scene, ada)

    await forge(content, { isSealed })
    await team.advance(MINUTE)

    return { ...steps, downloads, goodAtMs }
  }

  it.each([
    { what: 'leaves out content', content: textBy(1, 'go') },
    { what: 'cannot be decrypted', content: new Uint8Array(50), isSealed: false },
    { what: 'is malformed', content: Uint8Array.of(200) },
    { what: 'breaks Yjs', content: Y.mergeUpdates([good, harmfulUpdate()]) },
  ])('downloads one that $what, and repairs it', async ({ what, content, isSealed }) => {
    const { scene, team, ada, downloads, openPhone } = await witness(content, isSealed)
    expect([downloads.count, ada.text, ada.document.error]).toEqual([1, 'good', undefined])
    await crash(ada)

    // Such a checkpoint damages a new device's copy until it is opened again.
    if (what === 'breaks Yjs') {
      scene.expectsBrokenYjs = true
      const tab = await scene.openTab(team.device('ada', 'phone'))
      await tab.run((waypost) => team.sdk.openPrivateDocument(waypost, scene.url))
      await team.advance(5 * SECOND)
      tab.crash()
    }

    expect((await openPhone()).text).toBe('good')
  })

  it('shows the content that it adds, as a newcomer does', async () => {
    const { ada, openPhone } = await witness(textBy(1, 'goodbye'))

    expect([ada.text, (await openPhone()).text]).toEqual(['goodbye', 'goodbye'])
  })

  it('shows the content that it swaps after reopening, so that an admin can notice', async () => {
    const { scene, ada, openPhone, goodAtMs } = await witness(textBy(1, 'evil'))
    await crash(ada)
    const reopened = await scene.open('ada')

    expect([reopened.text, (await openPhone()).text]).toEqual(['evil', 'evil'])
    expect(await textAt(reopened, goodAtMs)).toBe('good')
  })

  it('can rely on its hash, because the edge stores no other blob under it', async () => {
    const { scene, team, log, mallory } = await setUp()
    await mallory.appendEdit(good)
    await team.advance(REMOVAL_PAUSE_MS + SECOND)

    const claimed = await mallory.keys.sealCheckpoint(good)
    const name = { hash: await scene.suite.hash.sha256(claimed), length: claimed.length }
    const entry = await mallory.sign('checkpoint', checkpointBody(name, log.head))
    const appendWith = async (blob: Uint8Array) => {
      await mallory.request(documentFrame('upload', 0, blob))
      return mallory.append(entry)
    }

    const swapped = await mallory.keys.sealCheckpoint(textBy(1, 'evil'))
    expect([await appendWith(swapped), await appendWith(claimed)]).toEqual(['needs-blob', 'ok'])
  })
})

describe('a false checkpoint', () => {
  // Covers memry#1489, in which a snapshot deleted updates that it did not contain.
  it.each([
    { what: 'leaves out content', content: () => EMPTY_UPDATE, isSealed: true },
    { what: 'cannot be decrypted', content: () => new Uint8Array(50), isSealed: false },
    { what: 'is malformed', content: () => Uint8Array.of(200), isSealed: true },
    {
      what: 'breaks Yjs',
      content: (state: Uint8Array) => Y.mergeUpdates([state, harmfulUpdate()]),
      isSealed: true,
    },
  ])(
    'that $what blocks no newcomer, and the next writer repairs it',
    async ({ content, isSealed }) => {
      const { scene, team, ada, forge, stateOf } = await setUp()
      const invitation = await scene.invite('write')
      await type(ada, ['good'])
      await crash(ada)
      await forge(content(stateOf(ada)), { isSealed })
      scene.expectsBrokenYjs = true

      // A checkpoint that breaks Yjs damages the copy that meets it first.
      const tab = await scene.openTab('bob')
      await tab.run((waypost) => team.sdk.openPrivateDocument(waypost, invitation))
      await team.advance(5 * SECOND)
      tab.crash()

      const bob = await scene.open('bob')
      await type(bob, '!')
      const repairer = await scene.open('ada')
      await team.advance(10 * SECOND)
      await sync(repairer, bob)

      expect(bob.text).toMatch(/^(good!|!good)$/)
      expect(repairer.text).toBe(bob.text)
    },
  )

  it('cannot fill the document for good', async () => {
    const { scene, ada, mallory, forge, openPhone } = await setUp({ DOCUMENT_BYTES_MAX: 200_000 })
    await forge(new Uint8Array(200_000), { isSealed: false })
    await scene.remove(mallory)

    await type(ada, ['o'])
    await ada.append('k')
    expect((await openPhone()).text).toBe('ok')
  })

  it('cannot make a writer upload the document again and again', async () => {
    const { scene, team, log, ada, mallory, forge, openPhone } = await setUp()
    await type(ada, ['x'.repeat(MIB)])

    const totalBefore = log.head.total
    for (let round = 0; round < 10; round++) {
      await forge(EMPTY_UPDATE)
      await team.advance(REMOVAL_PAUSE_MS)
      await errorCode(ada.run((document) => document.sync({ timeoutMs: REMOVAL_PAUSE_MS })))
    }

    expect(log.head.total - totalBefore).toBeLessThan(5 * MIB)
    expect(ada.document.error?.code).toBe('quota')

    await scene.remove(mallory)
    await team.advance(MINUTE)
    expect((await openPhone()).text).toHaveLength(MIB)
  })

  it('cannot shorten the first backup by ending early', async () => {
    const { team, ada, forge, openPhone } = await setUp()
    await type(ada, 'good')
    const goodAtMs = team.world.nowMs
    await crash(ada)

    for (const index of [0, 1, -1, -1]) {
      await forge(EMPTY_UPDATE, { index })
    }

    expect(await textAt(await openPhone(), goodAtMs)).toBe('good')
  })
})

describe('backups', () => {
  it("outlast a year of a writer's checkpoints, and a week of the admin's own", async () => {
    const { scene, team, ada, mallory, forge, stateOf } = await setUp({
      TEST_DOCUMENT_CHECKPOINT_ENTRIES: 4,
    })
    await mallory.appendEdit(updateOf(1, (doc) => doc.getText().insert(0, 'go')))
    await type(ada, ['od'])
    const goodAtMs = team.world.nowMs
    await crash(ada)

    const erased = updateOf(1_000, (doc) => {
      Y.applyUpdate(doc, stateOf(ada))
      doc.getText().delete(0, 4)
    })
    await mallory.appendEdit(erased)

    for (let month = 0; month < 12; month++) {
      await forge(erased)
      mallory.tab.device.suspend()
      await team.advance(30 * DAY)
      mallory.tab.device.resume()
    }

    await team.advance(MINUTE)
    const readVersion = documentFrame('readVersion', 0, encode(u64, goodAtMs))
    expect(await mallory.request(readVersion)).toBe('not-allowed')

    const remover = await scene.open('ada')
    await scene.remove(mallory)
    await crash(remover, mallory)
    await team.advance(RESTORE_WINDOW_MS - DAY)

    const early = await scene.open('ada')
    await type(early, 'unsuspecting')
    expect([early.text, await textAt(early, goodAtMs)]).toEqual(['unsuspecting', 'good'])

    await crash(early)
    await team.advance(DAY)

    const late = await scene.open('ada')
    await type(late, ' still')
    await team.advance(5 * SECOND)
    expect(await errorCode(textAt(late, goodAtMs))).toBe('not-found')
  })
})

describe('key envelopes', () => {
  async function withHistory() {
    const steps = await setUp()
    const { scene, ada, mallory } = steps
    const bob = await scene.admit('bob', 'write')
    await type(ada, 'a')
    await scene.remove(mallory)
    await scene.remove(await HostileClient.admit(scene, 'carol', 'write'))
    await sync(ada, bob)
    await crash(ada, bob)

    return { ...steps, bob }
  }

  it('are stored only for the current members, at the edge and on devices', async () => {
    const { scene, log, bob } = await withHistory()
    const stored = [...log.backUp()].filter(([key]) => key.startsWith('roster/'))
    const entries = stored.map(([, row]) => parseLogEntry((row as { bytes: Uint8Array }).bytes))
    expect(entries.flatMap(({ envelopes }) => envelopes)).toHaveLength(2)

    // Apart from the ACL, Bob's copy holds one letter.
    const aclBytes = entries.reduce((sum, entry) => sum + encodedSize(entry), 0)
    const rows = await scene.listStoredRows(await scene.openTab(bob.tab.device))
    const bytesOnDevice = [...rows.values()].reduce((sum, { length }) => sum + length, 0)
    expect(bytesOnDevice).toBeGreaterThan(aclBytes / 2)
    expect(bytesOnDevice).toBeLessThan(aclBytes + 2 * KEY_ENVELOPE_BYTES)
  })

  it('and covered signatures are not needed to refill an edge that has lost its data', async () => {
    const { scene, team, log, openPhone } = await withHistory()
    const phone = team.device('bob', 'phone')

    const served: Uint8Array[] = []
    scene.wire(phone).toClient = (bytes, pass) => {
      const frame = parseDocumentFrame(bytes)
      served.push(...(frame?.kind === 'page' ? parsePage(frame.payload).acl : []))
      pass(bytes)
    }

    await crash(await openPhone('bob'))
    expect(served.some((bytes) => parseLogEntry(bytes).signature.length === 0)).toBe(true)

    log.restore(new Map())
    await crash(await openPhone('bob'))
    expect((await openPhone()).text).toBe('a')
  })

  it('come back after somebody has passed an entry on without them', async () => {
    const { scene, team, log } = await withHistory()
    log.dropNewestEnvelopes()

    const tab = await scene.openTab(team.device('bob', 'phone'))
    const document = await tab.run((waypost) => team.sdk.openPrivateDocument(waypost, scene.url))
    await team.advance(5 * SECOND)
    expect(document.error?.code).toBe('unverified')

    await scene.open('ada')
    await team.until(() => document.doc.getText().toString() === 'a')
  })

  it('must have arrived before a promoted reader invites anybody', async () => {
    const { scene, team, log, ada } = await setUp()
    const bob = await scene.admit('bob', 'read')
    scene.wire(bob).cut()
    await scene.changeRole(bob, 'admin')
    await crash(ada)

    log.dropNewestEnvelopes()
    scene.wire(bob).mend()
    const { version } = log.acl
    await team.advance(5 * SECOND)

    // With the keys that he has, Bob would pass on a reader's as those of a writer.
    const invite = () => bob.run(({ members }) => members.invite('write'))
    expect(await errorCode(invite())).not.toBe('none')
    expect(log.acl.version).toBe(version)

    const admin = await scene.open('ada')
    await team.until(() => bob.document.state === 'online')
    const guest = await scene.open('guest', await invite())
    scene.wire(guest).toEdge = (frame, pass) => frameKind(frame) === 'append' || pass(frame)
    await guest.append('live', 'device')
    await admin.expectText('live')
  })
})
