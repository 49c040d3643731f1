// Tests how soon a deploy that shuts users out reaches a room whose members talk directly.
// Monitoring is off, because its reports would wake the room.

import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { root } from '../../../scripts/paths.ts'
import { DIRECT, DIRECT_GUEST, OPEN_EDGE, startQuietPair } from '../../rooms/quiet-pair.ts'
import { MINUTE } from '../../sim/clients/team.ts'

const guide = readFileSync(join(root, 'docs/operations.md'), 'utf8').replaceAll('\n', ' ')

it.each([
  { edge: 'an open', minutes: 60, change: { ADDRESSES: '192.0.2.255' } },
  { edge: 'a closed', minutes: 10, change: { TOKEN_SECRET: 'a-new-secret-'.repeat(3) } },
])('takes at most the stated $minutes minutes on $edge edge', async ({ edge, minutes, change }) => {
  const { team, ada, bob } =
    edge === 'an open'
      ? await startQuietPair(OPEN_EDGE, DIRECT_GUEST)
      : await startQuietPair({}, DIRECT)

  Object.assign(team.edge.env, change)
  team.edge.hibernate()

  await team.until(() => [ada, bob].every(({ room }) => room.state === 'closed'), minutes * MINUTE)
  expect(guide).toContain(`${minutes} minutes on ${edge} edge`)
})
