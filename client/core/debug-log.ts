// The log that the client's option `debug` switches on. It is loaded only then.
//
// Nothing else in the client knows about the log. It turns the client's state into a set of named
// facts, and prints those that have changed, after each `status` event and once a second.
//
// The facts come from the status report, which has no tokens, keys, presence or messages, and from
// errors. An error's message is printed as it is, and may quote what the application's own code,
// such as `token()`, has thrown.

import type { WaypostError } from '../../protocol/core/base/errors.ts'
import type { ClientReport } from './base/status-report.ts'
import type { WaypostClient } from './client.ts'

const POLL_MS = 1_000

export function startDebugLog(client: WaypostClient, debug: true | ((line: string) => void)): void {
  // biome-ignore lint/suspicious/noConsole: the application has asked for this output
  const print = typeof debug === 'function' ? debug : console.log
  const log = (text: string) => print(`[waypost ${client.api.connectionId.slice(0, 6)}] ${text}`)

  let printed = new Map<string, string>()
  const update = () => {
    const facts = new Map(listFacts(client))
    for (const [subject, fact] of facts) {
      if (printed.get(subject) !== fact) {
        log(`${subject}: ${fact}`)
      }
    }

    for (const subject of printed.keys()) {
      if (!facts.has(subject)) {
        log(`${subject}: ended`)
      }
    }

    printed = facts
  }

  // In Node, the log must not keep the process alive.
  const timer = setInterval(update, POLL_MS)
  ;(timer as { unref?: () => void }).unref?.()

  client.api.on('status', update)
  client.api.signal.addEventListener('abort', () => {
    clearInterval(timer)
    log(`client: closed${formatProblem(client.api.error)}`)
  })
  update()
}

/**
 * Describes the client's state. A subject, such as one room, keeps its name while its fact changes.
 */
function* listFacts(client: WaypostClient): Iterable<[subject: string, fact: string]> {
  const { api, rooms, parts } = client
  const status = api.status()
  const { online, transport } = status
  const report = status.report as ClientReport
  yield ['client', `${report.id}, version ${report.version}, network '${report.network}'`]

  const { current } = parts.edges
  const edgeProblem = parts.tokens?.problem() ?? current.infoError ?? current.httpError
  const edgeState = online ? `online over ${transport}` : 'no socket open'
  yield [`edge ${report.edge}`, `${edgeState}${formatProblem(edgeProblem)}`]

  for (const { name, state, peers } of report.rooms) {
    const problem = rooms.byName.get(name)?.connection.disconnectCause
    yield [`room '${name}'`, `${state}, peers: ${peers}${formatProblem(problem)}`]
  }

  for (const { peer, connectionId, via = 'unreachable', direct } of report.links) {
    const reason = 'reason' in direct ? ` (${direct.reason})` : ''
    yield [`link to ${peer} ${connectionId.slice(0, 6)}`, `${via}, WebRTC ${direct.state}${reason}`]
  }

  if (report.turn !== undefined) {
    yield ['TURN credentials', report.turn.state]
  }

  for (const [activity, { count, last }] of Object.entries(report.failures ?? {})) {
    yield [`failures while ${activity}`, `${count}, most recently ${last}`]
  }

  for (const [reason, count] of Object.entries(report.drops)) {
    yield [`dropped as ${reason}`, `${count}`]
  }
}

function formatProblem(problem: unknown): string {
  const { message, hint = '' } = (problem ?? {}) as Partial<WaypostError>
  return message === undefined ? '' : ` - ${message}. ${hint}`
}
