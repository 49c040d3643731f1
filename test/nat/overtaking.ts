// The sender's part of priorities.ts, which runs both in a page and in Node.

import type { ReadyRoom } from '../../client/index.ts'

export interface Load {
  readonly to: string
  readonly count: number
  readonly messageBytes: number
}

/** Sends the load, and a critical message once a third of it has arrived. */
export async function overtake(room: ReadyRoom, { to, count, messageBytes }: Load) {
  const chat = room.channel('chat')
  const paths = new Set<string>()
  let arrivedCount = 0

  const load = Array.from({ length: count }, async () => {
    const options = { to, priority: 'low', timeoutMs: 90_000 } as const
    const { via } = await chat.send(new Uint8Array(messageBytes), options)
    paths.add(via)
    arrivedCount++
  })

  async function sendAlarm() {
    await load[Math.floor(count / 3)]

    const startedAtMs = performance.now()
    await chat.send('alarm', { to, priority: 'critical' })
    return { waitMs: performance.now() - startedAtMs, overtakenCount: count - arrivedCount }
  }

  const [alarm] = await Promise.all([sendAlarm(), ...load])
  return { ...alarm, paths: [...paths] }
}
