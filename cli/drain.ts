// `npx waypost drain` sends an edge's clients to the next edge on their list. With `--undo`, it
// lets them return.

import { setTimeout as sleep } from 'node:timers/promises'
import { AdminApi } from './admin-api.ts'
import { say } from './terminal.ts'

export async function drain(edge: string | undefined, isUndo: boolean): Promise<void> {
  const api = new AdminApi(edge, 'drain https://my-app.example/edge')
  const { leaveInMs = 0 } = await api.request<{ leaveInMs?: number }>(
    isUndo ? 'DELETE' : 'PUT',
    'v1/drain',
    {},
  )

  if (isUndo) {
    say('The edge is not drained. Its clients return within a minute.')
    return
  }

  if (leaveInMs > 0) {
    say(`Clients leave together in ${Math.ceil(leaveInMs / 1_000)} s …`)
  }

  await sleep(leaveInMs)
  say(
    `The edge is drained. Clients that know no other working edge stay.\nTo let the others return: npx waypost drain ${edge} --undo`,
  )
}
