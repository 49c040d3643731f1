// Two simulated members whose room has gone to sleep.

import { join } from '../contract/members.ts'
import { MINUTE, startTeam } from '../sim/clients/team.ts'

export const ADMIN_TOKEN = 'an-administrator-of-no-deployment-0123456789'
export const OPEN_EDGE = { ADMIN_TOKEN, TOKEN_SECRET: undefined }
export const DIRECT = { relayOnly: false }
export const DIRECT_GUEST = { ...DIRECT, token: undefined }

export async function startQuietPair(vars: Record<string, unknown>, options: object) {
  const team = await startTeam({ vars })
  const ada = await join(team, 'ada', options)
  const bob = await join(team, 'bob', options)
  await team.advance(MINUTE)

  return { team, ada, bob }
}
