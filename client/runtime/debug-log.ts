// The log that the client's option `debug` switches on. It is loaded only then.
//
// The channels tell it of each message. For everything else, it turns the client's state into a set
// of named facts, and prints those that have changed, after each `status` event and once a second.
//
// The facts come from the status report, which has no tokens, keys, presence or messages, and from
// errors. An error's message is printed as it is, and may quote what the application's own code,
// such as `token()` or a schema, has put there.

import type { WaypostError } from '../../protocol/core/base/errors.ts'
import { decodeCbor, encodeCbor } from '../../protocol/core/base/formats/cbor.ts'
import type { ContentMessage, Reply } from '../../protocol/core/channels/messages.ts'
import type { DebugOptions } from '../core/api.ts'
import { describeRecipient } from '../core/base/endpoint.ts'
import { report as reportError } from '../core/base/listeners.ts'
import { checkOptions } from '../core/base/options.ts'
import type { ClientReport } from '../core/base/status-report.ts'
import type { MessageLog, Reception } from '../core/channels/owner.ts'
import { NO_ROOM } from '../core/link/send-options.ts'
import type { Client } from './client.ts'

const POLL_MS = 1_000

type Log = (text: string, ...value: [unknown?]) => void

// The console would read a `%` in a peer's channel name as a placeholder.
// biome-ignore lint/suspicious/noConsole: the application has asked for this output
const printToConsole: Log = (line, ...value) => console.log('%s', line, ...value)

export function startDebugLog(client: Client, options: DebugOptions): void {
  checkOptions('createClient: debug', options, ['values', 'log'])

  const { values = false, log: print = printToConsole } = options
  const prefix = `[waypost ${client.attachedApi.connectionId.slice(0, 6)}]`

  // An application's faulty function must not keep a message from being delivered.
  const log: Log = (text, ...value) => {
    try {
      print(`${prefix} ${text}`, ...value)
    } catch (error) {
      reportError(error)
    }
  }

  client.logMessages(createMessageLog(log, values))
  logChanges(client, log)
}

// ---- messages -----------------------------------------------------------------------------------

function createMessageLog(log: Log, showsValues: boolean): MessageLog {
  const logged = new WeakSet<object>()

  // We log copies, because the application may change a value before the developer looks at it.
  const ifShown = (copy: () => unknown): [unknown?] => (showsValues ? [copy()] : [])

  return {
    // The path is known only once the message has been sent.
    sent(message, sending) {
      const { to, size } = message
      const value = ifShown(() => decodeCbor(encodeCbor([message.value], 'message'))[0])

      sending.then(
        (via) => {
          const recipient = to === undefined ? 'everyone' : describeRecipient(to)
          log(`sent ${describeMessage(message)} to ${recipient}, ${size} bytes, ${via}`, ...value)
        },
        (error) =>
          log(`could not send ${describeMessage(message)}${formatProblem(error)}`, ...value),
      )
    },

    received(message, reception) {
      if (logged.has(message) && reception?.issues === undefined) {
        return
      }

      logged.add(message)

      const { endpoint, size, via } = message
      const what = `${describeMessage(message)} from ${describeRecipient(endpoint)}`
      const obstacle = reception === undefined ? '' : describeObstacle(reception)
      const value = ifShown(() => structuredClone(message.value))

      log(`received ${what}, ${size} bytes, ${via}${obstacle}`, ...value)
    },
  }
}

function describeMessage(message: (ContentMessage | Reply) & { readonly room: string }): string {
  const place = message.room === NO_ROOM ? '' : ` in room '${message.room}'`
  if (message.kind === 'reply') {
    const answer = message.hasFailed ? 'refusal of' : 'reply to'
    return `the ${answer} request ${message.requestNumber}${place}`
  }

  // A peer chooses the channel's name, and must not be able to forge lines with it.
  const name = message.kind === 'request' ? `request ${message.requestNumber}` : 'a message'
  return `${name} on ${JSON.stringify(message.channel)}${place}`
}

function describeObstacle({ hasListener, issues }: Reception): string {
  if (Array.isArray(issues)) {
    return ` - the schema refused it: ${issues.map(describeIssue).join('; ')}`
  }

  if (issues !== undefined) {
    return ` - it could not be read: ${issues}`
  }

  return hasListener ? '' : ' - this channel has no listener, so it waits for one'
}

/** A complaint as Standard Schema defines it, or whatever a faulty schema has thrown. */
interface Issue {
  readonly message?: string
  readonly path?: readonly (PropertyKey | { readonly key: PropertyKey })[]
}

function describeIssue(issue: Issue | undefined): string {
  const { message = String(issue), path = [] } = issue ?? {}
  const keys = path.map((step) => String(typeof step === 'object' ? step.key : step))

  return keys.length === 0 ? message : `${keys.join('.')}: ${message}`
}

// ---- the client's state -------------------------------------------------------------------------

function logChanges(client: Client, log: Log): void {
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
function* listFacts(client: Client): Iterable<[subject: string, fact: string]> {
  const { api, parts } = client
  const status = api.status()
  const { online, transport } = status
  const report = status.report as ClientReport
  yield ['client', `${report.id}, version ${report.version}, network '${report.network}'`]

  const { current } = parts.edges
  const edgeProblem = parts.tokens?.problem() ?? current.infoError ?? current.httpError
  const edgeState = online ? `online over ${transport}` : 'no socket open'
  yield [`edge ${report.edge}`, `${edgeState}${formatProblem(edgeProblem)}`]

  for (const { name, state, peers } of report.rooms) {
    const problem = client.peering?.findConnection(name)?.disconnectCause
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
