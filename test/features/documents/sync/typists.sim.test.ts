// Tests how the writers of a crowded document share log entries.

import { expect, it } from 'vitest'
import { documentFrame } from '../../../../protocol/features/documents/frames.ts'
import type { DocumentCopy } from '../../../sim/clients/document-copy.ts'
import { SECOND } from '../../../sim/clients/team.ts'
import { HostileClient } from '../hostile-client.ts'
import { updateOf } from '../hostile-updates.ts'
import { crash, frameKind, insert, startScene } from '../scene.ts'

async function startCrowd(size: number) {
  const { scene, team, log, ada } = await startScene()
  const writers = [ada]
  while (writers.length < size) {
    writers.push(await scene.admit(`writer-${writers.length}`, 'write'))
  }

  const invitation = await scene.invite('read')
  await team.advance(10 * SECOND)

  const typeFor = async (seconds: number, typists: DocumentCopy[]) => {
    for (let second = 0; second < seconds; second++) {
      for (const typist of typists) {
        await insert(typist, 'x')
      }

      await team.advance(SECOND)
    }
  }

  /** Resolves to the text that the log has once the writers have saved their edits. */
  const readLog = async (typists: DocumentCopy[]) => {
    await team.until(() => typists.every(({ document }) => document.saved === 'edge'))
    await crash(...typists)
    return (await scene.open('newcomer', invitation)).text
  }

  return { scene, team, log, writers, typeFor, readLog }
}

it('eight typists append little more than one would, even if their leader crashes', async () => {
  const { log, writers, typeFor, readLog } = await startCrowd(8)
  const [leader, ...others] = writers.toReversed() as [DocumentCopy, ...DocumentCopy[]]

  await typeFor(1, [leader])
  await typeFor(20, writers)
  leader.tab.crash()
  await typeFor(20, others)

  expect(await readLog(others)).toHaveLength(1 + 8 * 20 + 7 * 20)
  expect(log.head.seq).toBeLessThanOrEqual(12)
})

it('an edit that the leader leaves out stays unsaved until its author appends it', async () => {
  const { scene, team, log, writers, typeFor } = await startCrowd(4)
  const [leader, author] = writers as [DocumentCopy, DocumentCopy]
  scene.wire(author).toEdge = (frame, pass) => frameKind(frame) === 'edit' || pass(frame)

  await typeFor(1, [leader])
  await insert(author, 'mine')
  await typeFor(2, [leader])
  await team.advance(4 * SECOND)
  expect([log.head.seq, author.document.saved]).toEqual([2, 'device'])

  await typeFor(6, [leader])
  expect(author.document.saved).toBe('edge')
  expect(leader.text).toContain('mine')
})

it.each(['writer', 'reader', 'removed writer'])(
  'only a writer gets a live edit into the log, even if the edge relays that of a %s',
  async (who) => {
    const { scene, team, writers, typeFor, readLog } = await startCrowd(4)
    const eve = await HostileClient.admit(scene, 'eve', who === 'reader' ? 'read' : 'write')
    if (who === 'removed writer') {
      await scene.remove(eve)
    }

    await team.advance(5 * SECOND)

    const update = updateOf(1, (doc) => doc.getText().insert(0, 'E'))
    scene.broadcast(documentFrame('edit', 1, await eve.keys.sealLive(update, true)))
    await typeFor(2, writers)

    expect((await readLog(writers)).includes('E')).toBe(who === 'writer')
  },
)
