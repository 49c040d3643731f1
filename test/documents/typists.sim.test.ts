// Tests how the writers of a crowded document share log entries.

import { expect, it } from 'vitest'
import * as Y from 'yjs'
import type { Replica } from '../../client/documents/replica.ts'
import { documentFrame } from '../../protocol/documents/frames.ts'
import type { SimulatedDevice } from './simulation/device.ts'
import { SimulatedDocument } from './simulation/document.ts'

const replica = (device: SimulatedDevice) => device.replica as Replica
const body = (device: SimulatedDevice) => replica(device).doc.getText()

async function startCrowd(size: number) {
  const document = await SimulatedDocument.create(1)
  const writers = [document.owner]
  while (writers.length < size) {
    writers.push(await document.admit(`writer ${writers.length}`, 'write'))
  }

  await document.pass(10_000)

  const type = async (typists: SimulatedDevice[], seconds: number) => {
    for (let second = 0; second < seconds; second++) {
      for (const typist of typists) {
        body(typist).insert(0, 'x')
      }

      await document.pass(1_000)
    }
  }

  const readLog = async () => body(await document.admit('newcomer', 'read')).toString()
  return { document, writers, type, readLog }
}

it('eight typists append little more than one would, even if their leader crashes', async () => {
  const { document, writers, type, readLog } = await startCrowd(8)
  const [leader, ...others] = writers.toReversed() as [SimulatedDevice, ...SimulatedDevice[]]

  await type([leader], 1)
  await type(writers, 20)
  leader.kill(...leader.tabs)
  await type(others, 20)
  await document.settle(others)

  expect(document.edge.server.log.head.seq).toBeLessThanOrEqual(12)
  expect(await readLog()).toHaveLength(1 + 8 * 20 + 7 * 20)
})

it('an edit that the leader leaves out stays unsaved until its author appends it', async () => {
  const { document, writers, type } = await startCrowd(4)
  const [leader, author] = writers as [SimulatedDevice, SimulatedDevice]
  replica(author).logSync.send = () => {} // Its live edits reach nobody.

  await type([leader], 1)
  body(author).insert(0, 'mine')
  await type([leader], 6)
  expect(document.edge.server.log.head.seq).toBe(2)
  expect(replica(author).hasUnsentEdits).toBe(true)

  await type([leader], 6)
  expect(replica(author).hasUnsentEdits).toBe(false)
  expect(body(leader).toString()).toContain('mine')
})

it.each(['writer', 'reader', 'removed writer'])(
  'only a writer gets a live edit into the log, even if the edge relays that of a %s',
  async (who) => {
    const { document, writers, type, readLog } = await startCrowd(4)
    const eve = await document.admit('eve', who === 'reader' ? 'read' : 'write')
    const { keys } = replica(eve).membership

    if (who === 'removed writer') {
      const admin = replica(document.owner)
      document.changeRoster(admin, () => admin.membership.changes.remove(eve.access.self.id, 0))
    }

    await document.pass(5_000)

    const draft = new Y.Doc()
    draft.getText().insert(0, 'E')
    const sealed = await keys?.sealLive(Y.encodeStateAsUpdate(draft), true)

    for (const client of document.edge.server.clients) {
      client.send(documentFrame('edit', 1, sealed))
    }

    await type(writers, 2)
    await document.settle(writers)

    expect((await readLog()).includes('E')).toBe(who === 'writer')
  },
)
