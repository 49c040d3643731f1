// Tests that an error from the simulator's bundle leads to the line that threw it.

import { readFileSync } from 'node:fs'
import { expect, it } from 'vitest'
import { startTeam } from '../team.ts'

it('names the source file and line in a stack trace', async () => {
  const team = await startTeam()
  const ada = await team.device('ada').open()

  const error = await ada.run((waypost) => waypost.room('')).catch((error) => error)
  const [, file = '', line] = /^ +at .*?\((.+):(\d+):\d+\)$/m.exec(error.stack) ?? []

  expect(readFileSync(file, 'utf8').split('\n')[Number(line) - 1]).toContain(`new ${error.name}`)
})
