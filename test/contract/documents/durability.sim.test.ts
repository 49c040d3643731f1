// Tests that edits and files outlast crashes, closed documents and frozen tabs, with whole clients
// in virtual time.

import { expect, it } from 'vitest'
import { createFile } from '../../features/documents/simulated-file.ts'
import { openCopy } from '../../sim/clients/document-copy.ts'
import { MINUTE, SECOND, startTeam, type Team } from '../../sim/clients/team.ts'
import { numbers } from '../members.ts'

/** Returns Ada's notes as a device that has never seen them gets them from the edge. */
async function readAtEdge(team: Team) {
  const copy = await openCopy(await team.device('ada', 'phone').open(), 'notes')
  await copy.run((document) => document.sync())
  return copy
}

it('keeps what was saved, and all or nothing of an edit, whenever the device crashes', async () => {
  const team = await startTeam()
  const laptop = team.device('ada')
  await (await openCopy(await laptop.open(), 'notes')).append('.')
  laptop.goOffline()
  laptop.crash()

  let notes = await openCopy(await laptop.open(), 'notes')
  const outcomes = new Set<string>()

  for (const delayMs of [...numbers(10), 100, SECOND]) {
    const before = notes.text
    const after = before + 'x'.repeat(1_000)
    await notes.run(({ doc }) => doc.getText().insert(before.length, 'x'.repeat(1_000)))
    await team.advance(delayMs)

    const { saved } = notes.document
    outcomes.add(saved)
    laptop.crash()

    notes = await openCopy(await laptop.open(), 'notes')
    expect(saved === 'device' ? [after] : [before, after]).toContain(notes.text)
  }

  expect(outcomes).toEqual(new Set(['memory', 'device']))
})

it.each(['opened', 'listed'])(
  'sends the edits of a closed document once a later page has %s another',
  async (how) => {
    const team = await startTeam()
    const laptop = team.device('ada')
    const notes = await openCopy(await laptop.open(), 'notes')
    await notes.append('online')
    laptop.goOffline()
    await notes.append(' and offline', 'device')
    laptop.crash()

    laptop.goOnline()
    const tab = await laptop.open()
    await (how === 'opened' ? openCopy(tab, 'other') : tab.run(team.sdk.listDocuments))
    await team.advance(5 * MINUTE)
    laptop.crash()

    expect((await readAtEdge(team)).text).toBe('online and offline')
  },
)

it.each(['sync() has resolved', 'another tab has taken over from a frozen one'])(
  'has a queued file at the edge when %s',
  async (when) => {
    const team = await startTeam()
    const laptop = team.device('ada')
    const notes = await openCopy(await laptop.open(), 'notes')
    await notes.append('photo')
    laptop.goOffline()
    const photo = await notes.run((document) => document.attach(createFile(100)))

    if (when.startsWith('sync')) {
      laptop.goOnline()
      await notes.run((document) => document.sync())
    } else {
      notes.tab.page.suspend()
      laptop.goOnline()
      const { document } = await openCopy(await laptop.open(), 'notes')
      await team.until(() => document.state === 'online' && document.saved === 'edge')
    }

    laptop.crash()
    const { tab } = await readAtEdge(team)
    const file = await tab.run((waypost) => team.sdk.attachments.download(waypost, photo))
    expect(file.size).toBe(100)
  },
)

it('lets a lone writer rewrite a document for three times its size limit', async () => {
  const team = await startTeam({ vars: { DOCUMENT_BYTES_MAX: 400_000 } })
  const notes = await openCopy(await team.device('ada').open(), 'notes')

  for (const round of numbers(24)) {
    await notes.run(({ doc }) => doc.getText().delete(0, notes.text.length))
    await notes.append(`${round % 10}`.repeat(50_000))
    await team.advance(MINUTE)
  }

  expect(notes.document.error).toBeUndefined()
  expect((await readAtEdge(team)).text).toBe(notes.text)
})
