// Tests that edits reach the edge despite slow checkpoints, frozen tabs, changed roles and failing
// storage, with whole clients in virtual time.

import { describe, expect, it } from 'vitest'
import type { ReadyDocument } from '../../../../client/features/documents/index.ts'
import type { LogPosition } from '../../../../protocol/features/documents/entry.ts'
import {
  type DocumentCopy,
  listNames,
  openCopy,
  openDraft,
  openRoomCopy,
} from '../../../sim/clients/document-copy.ts'
import { HOUR, MINUTE, SECOND, startTeam, type Tab, type Team } from '../../../sim/clients/team.ts'

type Copy = DocumentCopy<ReadyDocument>

const TEMPORARY = { identity: undefined }
const FREQUENT_CHECKPOINTS = { vars: { TEST_DOCUMENT_CHECKPOINT_ENTRIES: 2 } }

const openFeed = (tab: Tab) => openRoomCopy(tab, 'feed')
const sync = (copy: Copy) => copy.run((document) => document.sync())
const write = (copy: Copy, text: string) =>
  copy.run(({ doc }) => doc.getText().insert(copy.text.length, text))

async function readFeed(team: Team): Promise<string> {
  const feed = await openFeed(await team.device('reader').open(TEMPORARY))
  await sync(feed)
  return feed.text
}

function storageAtEdge(team: Team, { document }: Copy) {
  const [, object] = [...team.edge.objects].find(([key]) => key.includes(document.id)) ?? []
  if (object === undefined) {
    throw new Error('the document has never connected')
  }

  return object.storage
}

describe('sync()', () => {
  it('covers the edit whose observer calls it', async () => {
    const team = await startTeam()
    const feed = await openFeed(await team.device('ada').open(TEMPORARY))
    await feed.append('first ')

    await feed.run(({ doc }) => {
      return new Promise((resolve) => {
        doc.getText().observe(() => resolve(feed.document.sync()))
        doc.getText().insert(feed.text.length, 'second')
      })
    })

    feed.tab.crash()

    expect(await readFeed(team)).toBe('first second')
  })

  it('waits for the edits that the edge turns out to have lost', async () => {
    const team = await startTeam()
    const feed = await openFeed(await team.device('ada').open())
    await feed.append('hello')
    team.edge.restart(0)
    storageAtEdge(team, feed).deleteAll()

    await sync(feed)
    feed.tab.crash()

    expect(await readFeed(team)).toBe('hello')
  })

  it('forgets a refusal once another writer has stored the refused edit', async () => {
    const team = await startTeam({ vars: { DOCUMENT_BYTES_MAX: 8_000 } })
    const ada = await openFeed(await team.device('ada').open(TEMPORARY))
    const bob = await openFeed(await team.device('bob').open(TEMPORARY))
    await team.advance(MINUTE)
    await write(ada, 'refused ')
    await ada.until(({ error }) => error?.code === 'too-large')

    team.edge.env.DOCUMENT_BYTES_MAX = 1_000_000
    team.edge.restart(0)
    await sync(bob)
    await ada.until(({ saved }) => saved === 'edge')
    await write(ada, 'accepted')

    await expect(sync(ada)).resolves.toBeUndefined()
  })
})

describe('a checkpoint that takes long to upload', () => {
  /** The next entry makes the edge ask for a checkpoint, whose upload takes `uploadSeconds`. */
  async function start(uploadSeconds: number) {
    const bytes = 600_000
    const team = await startTeam(FREQUENT_CHECKPOINTS)
    const feed = await openFeed(await team.device('ada').open())
    await feed.append('x'.repeat(bytes))
    await team.advance(MINUTE)
    await feed.append('x')

    feed.tab.page.uplink.bytesPerSecond = bytes / uploadSeconds
    const storage = storageAtEdge(team, feed)
    const checkpointSeq = () => (storage.kv.get('checkpoint') as LogPosition | undefined)?.seq

    return { team, feed, checkpointSeq }
  }

  it('is finished by a writer who closes the document at once', async () => {
    const { feed, checkpointSeq } = await start(3)

    await write(feed, 'y')
    await feed.close()

    expect(checkpointSeq()).toBe(3)
  })

  it('neither holds up small edits nor is cancelled by them', async () => {
    const { team, feed, checkpointSeq } = await start(20)
    await feed.append('y')

    await write(feed, 'z')
    await feed.run((document) => document.sync({ timeoutMs: 10 * SECOND }))
    expect(checkpointSeq()).toBe(1)

    await team.until(() => checkpointSeq() === 3, 30 * SECOND)
  })

  it('is not cancelled by a large edit', async () => {
    const { feed, checkpointSeq } = await start(3)
    await feed.append('y')

    await write(feed, 'z'.repeat(200_000))
    await sync(feed)

    expect(checkpointSeq()).toBe(3)
  })
})

describe('unsent edits', () => {
  it('are sent although the checkpoint takes minutes to download, and each part longer than a ping may', async () => {
    const team = await startTeam(FREQUENT_CHECKPOINTS)
    const bob = await team.device('bob').open()
    const copy = await openFeed(bob)
    await sync(copy)
    bob.device.goOffline()
    await copy.append('later', 'device')
    await copy.close()

    const feed = await openFeed(await team.device('ada').open())
    await feed.append('x'.repeat(2_000_000))
    await team.advance(MINUTE)
    await feed.tab.close()

    bob.page.downlink.bytesPerSecond = 20_000
    bob.device.goOnline()
    await team.advance(10 * MINUTE)

    expect((await readFeed(team)).includes('later')).toBe(true)
  })

  it('are sent once a demoted writer may write again', async () => {
    const team = await startTeam()
    const bob = await team.device('bob').open()
    const plan = await openCopy(await team.device('ada').open(), 'plan')
    await team.advance(MINUTE)
    const setRole = (role: 'read' | 'write') =>
      plan.run(({ members }) => members.add({ userId: 'bob' }, role))
    await setRole('write')
    const copy = await openCopy(bob, plan.url)
    bob.device.goOffline()
    await copy.append('later', 'device')
    await copy.close()

    await setRole('read')
    bob.device.goOnline()
    await team.advance(HOUR)
    expect(plan.text).toBe('')

    await setRole('write')
    await team.advance(HOUR + MINUTE)
    expect(plan.text).toBe('later')
  })

  it('are sent although another tab froze during its background sync', async () => {
    const team = await startTeam()
    const frozen = await team.device('ada').open()
    await team.advance(MINUTE)
    frozen.page.extraLatencyMs = 300
    await openDraft(frozen, 'other')
    await team.advance(3_200)
    frozen.page.suspend()

    const feed = await openFeed(await frozen.device.open())
    frozen.device.goOffline()
    await feed.append('later', 'device')
    await feed.close()
    frozen.device.goOnline()
    await team.advance(5 * MINUTE)

    expect(await readFeed(team)).toBe('later')
  })

  it('reach a tab that had the document open, but slept while they were made', async () => {
    const team = await startTeam()
    const device = team.device('ada')
    const sleeping = await openFeed(await device.open())
    await team.advance(MINUTE)
    sleeping.tab.page.suspend()
    device.goOffline()

    const feed = await openFeed(await device.open())
    await feed.append('later', 'device')
    await feed.tab.close()
    device.goOnline()
    sleeping.tab.page.resume()
    await team.advance(HOUR)

    expect(sleeping.text).toBe('later')
    expect(await readFeed(team)).toBe('later')
  })
})

describe('failing storage', () => {
  async function startOffline() {
    const team = await startTeam()
    const tab = await team.device('ada').open()
    await team.advance(MINUTE)
    tab.device.goOffline()

    return { team, tab, disk: tab.device.disk }
  }

  it('saves and lists a document once there is space, without another edit', async () => {
    const { team, tab, disk } = await startOffline()
    disk.isFull = true
    const notes = await openDraft(tab, 'notes')
    await write(notes, 'kept')
    await notes.until(({ error }) => error?.code === 'storage-failed')

    disk.isFull = false
    await team.advance(MINUTE)
    expect(notes.document).toMatchObject({ saved: 'device', error: { code: 'edge-unreachable' } })

    expect(await listNames(await tab.reload())).toEqual(['notes'])
  })

  it('keeps the offline copies when the connection to the database fails twice', async () => {
    const team = await startTeam()
    const tab = await team.device('ada').open()
    const old = await openCopy(tab, 'old')
    await old.append('copy')
    await old.close()
    const notes = await openCopy(tab, 'notes')
    await team.advance(MINUTE)
    tab.device.goOffline()

    await write(notes, 'x')

    for (let loss = 0; loss < 3; loss++) {
      tab.device.disk.loseConnections()
      await team.advance(1)
    }

    await team.advance(MINUTE)

    expect(notes.document.saved).toBe('device')
    expect((await openCopy(tab, 'old')).text).toBe('copy')
  })

  it('lists all documents on a full new device, and does not keep downloading them', async () => {
    const team = await startTeam()
    const laptop = await team.device('ada').open()

    for (let index = 0; index < 45; index++) {
      const note = await openCopy(laptop, `note ${index}`)
      await sync(note)
      await note.close()
    }

    await listNames(laptop)
    await laptop.close()

    const phone = await team.device('ada', 'phone').open()
    await team.advance(MINUTE)
    phone.device.disk.isFull = true
    expect(await listNames(phone)).toHaveLength(45)

    const requestsBefore = team.edge.total('requests', 'DOCUMENT_LOGS')
    await team.advance(HOUR)
    expect(team.edge.total('requests', 'DOCUMENT_LOGS') - requestsBefore).toBeLessThanOrEqual(20)
  })
})
