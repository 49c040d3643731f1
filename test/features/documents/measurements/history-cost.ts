// Long runs that check that a document's cost follows its content, and not its history.

import { mkdtempDisposableSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import * as Y from 'yjs'
import { openPrivateDocument } from '../../../../client/features/documents/index.ts'
import { SIZES } from '../../../../protocol/core/crypto/suite.ts'
import { isCheckpointDue } from '../../../../protocol/features/documents/compaction.ts'
import { HOUR, MINUTE, SECOND, startTeam } from '../../../sim/clients/team.ts'
import { connectByRelay } from '../../../support/clients/relay-client.ts'
import type { LongRun } from '../../../support/long-run.ts'
import { LocalEdge } from '../../../support/servers/local-edge.ts'
import { downloadByUrl } from '../reader/main.ts'
import { BURST_MS, loadTrace, type } from './editing-trace.ts'

const OPENINGS = 11
const BRIEF_BURSTS = 100

/** An admin types the trace, while the second member never opens the document. */
export const trace: LongRun = {
  async run(_, { seed, print, isBrief }) {
    const team = await startTeam()
    const bob = await team.device('bob').open()
    await team.advance(BURST_MS)
    await bob.close()

    let tab = await team.device('ada').open()
    const open = () => tab.run((waypost) => team.sdk.openPrivateDocument(waypost, 'post').ready)
    let notes = await open()
    await tab.run(() => notes.members.add({ userId: 'bob' }, 'write'))

    const [, object] = [...team.edge.objects].find(([key]) => key.endsWith(notes.id)) ?? []

    const bursts = loadTrace(seed).slice(0, isBrief ? BRIEF_BURSTS : undefined)
    const counts = { entries: bursts.length, stateBytes: 0, peakBytes: 0, peakShareOfGoal: 0 }

    for (const [index, burst] of bursts.entries()) {
      // Some traces begin with a transaction that is dated 1970.
      const pauseMs = burst.atMs - (bursts[index - 1]?.atMs || burst.atMs)
      if (pauseMs > HOUR) {
        await tab.close()
        await team.advance(pauseMs)
        tab = await team.device('ada').open()
        notes = await open()
        print(`entry ${index}: ${JSON.stringify(counts)}`)
      }

      await tab.run(() => type(notes.doc, [burst]))
      await team.until(() => notes.saved === 'edge')

      const bytes = object?.storage.bytes ?? Number.NaN

      // Encoding is slow, and the state can shrink noticeably only after a large deletion.
      if (index % 10 === 0 || burst.patches.some(([, deleted]) => deleted > 100)) {
        counts.stateBytes = Y.encodeStateAsUpdate(notes.doc).length
      }

      const goalBytes = 4 * counts.stateBytes + 256_000
      counts.peakBytes = Math.max(counts.peakBytes, bytes)
      counts.peakShareOfGoal = Math.max(counts.peakShareOfGoal, bytes / goalBytes)
    }

    const expected = new Y.Doc()
    type(expected, bursts)
    await tab.close()
    tab = await team.device('ada', 'phone').open()
    notes = await open()
    await tab.run(() => notes.sync())

    const faults = counts.peakShareOfGoal <= 1 ? [] : ['the edge stored too much']
    if (`${notes.doc.getText()}` !== `${expected.getText()}`) {
      faults.push('a new device got a different text')
    }

    return { faults, counts }
  },
}

async function cpuMs(work: () => unknown): Promise<number> {
  const before = process.cpuUsage()
  await work()
  const { user, system } = process.cpuUsage(before)

  return (user + system) / 1_000
}

const median = (values: number[]) => values.toSorted((a, b) => a - b)[values.length >> 1] ?? 0

/**
 * New devices open the finished trace, with a real edge, real cryptography and storage on disk.
 * They do so at the worst moment, which is just before the next checkpoint.
 */
export const opening: LongRun = {
  async run(_, { seed, isBrief }) {
    await using stack = new AsyncDisposableStack()
    const edge = stack.adopt(await LocalEdge.start(), (each) => each.stop())
    const folder = stack.use(mkdtempDisposableSync(join(tmpdir(), 'waypost-opening-')))
    const writer = stack.use(await connectByRelay(edge.url))
    const notes = await openPrivateDocument(writer, 'post').ready

    const bursts = loadTrace(seed)
    const finished = new Y.Doc()
    type(finished, bursts)

    const tailEntries = longestTail(Y.encodeStateAsUpdate(finished).length)

    type(notes.doc, bursts.slice(0, -tailEntries))
    await notes.sync()

    for (const burst of bursts.slice(-tailEntries)) {
      type(notes.doc, [burst])
      await notes.sync()
    }

    const { stored } = await downloadByUrl(edge.url, await notes.members.invite('read'))
    const state = Y.encodeStateAsUpdate(notes.doc)
    const plainMs: number[] = []
    const openingMs: number[] = []
    await notes.close()

    for (let device = 0; device < (isBrief ? 1 : OPENINGS); device++) {
      const admin = await openPrivateDocument(writer, 'post').ready
      const url = await admin.members.invite('write')
      await admin.close()

      // The user joins on one device, and opens the document on a second one.
      const secret = crypto.getRandomValues(new Uint8Array(32))
      const identity = { name: 'bob', secret: () => secret }
      const login = (name: string) =>
        connectByRelay(edge.url, { identity, directory: join(folder.path, `${name}${device}`) })
      const laptop = await login('laptop')
      await openPrivateDocument(laptop, url).ready
      await laptop.close()

      await using phone = await login('phone')
      await sleep(2 * SECOND)
      openingMs.push(
        await cpuMs(async () => (await openPrivateDocument(phone, notes.url).ready).sync()),
      )
      await sleep(SECOND / 2)
      plainMs.push(await cpuMs(() => Y.applyUpdate(new Y.Doc(), state)))
    }

    const ratio = median(openingMs) / median(plainMs)
    return {
      faults:
        isBrief || ratio <= 4 ? [] : ['opening took more than four times as long as in plain Yjs'],
      counts: {
        stateBytes: state.length,
        tailEntries: stored.log.length,
        plainMs,
        openingMs,
        ratio,
      },
    }
  },
}

function longestTail(checkpointBytes: number): number {
  const entryBytes = SIZES.signature + 300
  let tailEntries = 0
  while (
    !isCheckpointDue(
      { checkpointBytes, tailEntries, tailBytes: tailEntries * entryBytes },
      Infinity,
    )
  ) {
    tailEntries++
  }

  return tailEntries - 1
}

/** In an empty document with twenty members, new people take the places of old ones. */
export const acl: LongRun = {
  size: 100,
  async run(replacements) {
    const addedBytes = await downloadAfter(replacements, 'add')
    const invitedBytes = await downloadAfter(replacements, 'invite')
    return {
      faults: addedBytes <= 1_500_000 ? [] : ['a new device downloaded more than 1.5 MB'],
      counts: { addedBytes, invitedBytes },
    }
  },
}

async function downloadAfter(replacements: number, method: 'add' | 'invite'): Promise<number> {
  const others = 19
  const team = await startTeam()
  const ada = await team.device('ada').open()
  const notes = await ada.run((waypost) => team.sdk.openPrivateDocument(waypost, 'notes').ready)

  for (let index = 0; index < others + replacements; index++) {
    const userId = `user${index}`
    const newcomer = await team.device(userId).open()
    await team.advance(BURST_MS)

    if (index >= others) {
      await ada.run(() => notes.members.remove({ userId: `user${index - others}` }))
    }

    if (method === 'add') {
      await ada.run(() => notes.members.add({ userId }, 'write'))
    } else {
      const url = await ada.run(() => notes.members.invite('write'))
      await newcomer.run((waypost) => team.sdk.openPrivateDocument(waypost, url).ready)
    }

    await newcomer.close()
    await team.advance(MINUTE)
  }

  const phone = await team.device('ada', 'phone').open()
  await team.advance(BURST_MS)

  const before = phone.page.downlink.totalBytes
  await phone.run(async (waypost) =>
    (await team.sdk.openPrivateDocument(waypost, notes.url).ready).sync(),
  )
  return phone.page.downlink.totalBytes - before
}
