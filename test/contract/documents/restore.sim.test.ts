// Tests restoring an earlier version of a document, in a simulated team.

import { expect, it } from 'vitest'
import { DAY, HOUR, MINUTE, startTeam } from '../../sim/clients/team.ts'

it('an admin previews and restores a version a week after a writer erased it', async () => {
  const team = await startTeam({ vars: { TEST_DOCUMENT_CHECKPOINT_ENTRIES: 2 } })
  const ada = await team.device('ada').open()
  const bob = await team.device('bob').open()
  const notes = await ada.run((waypost) => team.sdk.openPrivateDocument(waypost, 'notes').ready)
  const url = await ada.run(() => notes.members.invite('write'))
  const bobsNotes = await bob.run((waypost) => team.sdk.openPrivateDocument(waypost, url).ready)

  await ada.run(async () => notes.doc.getText().insert(0, 'The plan'))
  await team.advance(MINUTE)
  const beforeDamage = new Date(team.world.nowMs)

  for (let round = 0; round < 8; round++) {
    await bob.run(async () => {
      const text = bobsNotes.doc.getText()
      text.delete(0, text.length)
      text.insert(0, 'spam')
    })

    await team.advance(MINUTE / 4)
  }

  ada.device.sleep(7 * DAY - HOUR)
  bob.device.sleep(7 * DAY - HOUR)
  await team.advance(7 * DAY - HOUR + MINUTE)

  const version = await ada.run(() => notes.versionAt(beforeDamage))
  expect(`${version.doc.getText()}`).toBe('The plan')
  expect(version.savedAt.getTime()).toBeLessThan(beforeDamage.getTime())
  expect(`${notes.doc.getText()}`).toBe('spam')
  await expect(bob.run(() => bobsNotes.restore(version))).rejects.toMatchObject({
    code: 'not-allowed',
  })

  await ada.run(() => notes.restore(version))
  expect(notes.saved).toBe('edge')
  await team.until(() => `${bobsNotes.doc.getText()}` === 'The plan')
  expect(notes.members.list().map(({ role }) => role)).toEqual(['admin', 'write'])
})
