// Shows how to write a scenario with a simulated team, and checks that scenarios are reproducible.

import { expect, it } from 'vitest'
import { DAY, startTeam } from './team.ts'

async function shareNotesWithAbsentUser() {
  const team = await startTeam()
  const ada = await team.device('ada').open()
  const firstVisit = await team.device('bob').open()
  await team.advance(5_000)
  await firstVisit.close()

  const notes = await ada.run((waypost) => team.sdk.openPrivateDocument(waypost, 'notes').ready)
  await ada.run(async (waypost) => {
    notes.doc.getText().insert(0, 'Hello')
    await notes.members.add({ userId: 'bob' }, 'write')
    await waypost.channel('urls').send(notes.url, { to: { userId: 'bob' } })
  })

  await team.until(() => notes.saved === 'edge')
  await ada.close()
  await team.advance(DAY / 2)

  const bob = await team.device('bob').open()
  const copy = await bob.run(async (waypost) => {
    const url = await new Promise<string>((resolve) =>
      waypost.channel<string>('urls').on('message', resolve),
    )
    return team.sdk.openPrivateDocument(waypost, url).ready
  })

  await team.until(() => copy.state === 'online')

  return { text: `${copy.doc.getText()}`, events: team.world.ran, bytes: team.edge.total('bytes') }
}

it('plays a scenario with mail and documents in the same way each time', async () => {
  const first = await shareNotesWithAbsentUser()

  expect(first.text).toBe('Hello')
  expect(await shareNotesWithAbsentUser()).toEqual(first)
})
