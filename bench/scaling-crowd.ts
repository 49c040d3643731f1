// The process that holds the members of a room for scaling.ts. It reports each join, and each message that all members have received.

import { mapConcurrently, systemMs } from './benchmark.ts'
import type { CrowdReport } from './scaling.ts'
import { Visitor } from './visitors.ts'

const CONCURRENT_JOINS = 4

const [port, room = '', count] = process.argv.slice(2)
const report = (message: CrowdReport) => process.send?.(message)
process.once('disconnect', () => process.exit())

const visitors = Array.from({ length: Number(count) }, () => new Visitor())
const receivers = new Map<string, number>()
let members = 0

function onMessage(text: string): void {
  receivers.set(text, (receivers.get(text) ?? 0) + 1)
  if (receivers.get(text) === visitors.length) report({ kind: 'received', text, atMs: systemMs() })
}

await mapConcurrently(visitors, CONCURRENT_JOINS, async (visitor) => {
  const waypost = await visitor.connect(Number(port))
  const joined = await visitor.does(() => waypost.join(room))
  joined.channel<string>('chat').on('message', onMessage)
  report({ kind: 'joined', members: ++members })
})
