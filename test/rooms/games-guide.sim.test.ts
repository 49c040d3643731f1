// Plays the sample of docs/guides/games.md, which uses `room.host` and `room.now()`.

import { stripTypeScriptTypes } from 'node:module'
import { expect, it } from 'vitest'
import { SECOND, startTeam, type Team } from '../sim/clients/team.ts'
import { getStatedOutput, SAMPLES } from '../support/samples.ts'

const sample = new Function(
  'room, console',
  `return (async () => {${stripTypeScriptTypes(SAMPLES.game)}; return () => match.scores })()`,
)

async function joinAndGrab(team: Team, name: string) {
  const tab = await team.device(name).open()
  const logged: string[] = []
  const log = (line: string) => logged.push(line)
  const readScores: () => Record<string, number> = await tab.run((waypost) =>
    sample(waypost.room('game'), { log, warn: log }),
  )

  return { tab, id: tab.waypost.id, logged, readScores }
}

it('gives each coin to one player, and keeps the scores when the host leaves', async () => {
  const team = await startTeam()
  const ada = await joinAndGrab(team, 'ada')
  const bob = await joinAndGrab(team, 'bob')
  expect(ada.logged).toEqual(getStatedOutput(SAMPLES.game))
  expect(bob.logged).toEqual(['missed'])

  await team.advance(3 * SECOND)
  await ada.tab.close()
  const eve = await joinAndGrab(team, 'eve')
  await team.advance(SECOND)

  expect(eve.readScores()).toEqual({ [ada.id]: 1, [eve.id]: 1 })
})
