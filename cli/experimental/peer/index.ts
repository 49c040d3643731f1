// `npx waypost peer` runs an always-on peer until it is told to stop, and logs what it does.

import { readFile } from 'node:fs/promises'
import { setTimeout as sleep } from 'node:timers/promises'
import {
  type AlwaysOnPeer,
  type PeerOptions,
  startPeer,
} from '../../../client/experimental/peer/index.ts'
import { MB } from '../../../client/experimental/peer/limits.ts'
import { type MappingStatus, nodeStatus } from '../../../client/features/node/index.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { stopSignal } from '../../stop-signal.ts'
import { CommandError, helpHint, say } from '../../terminal.ts'

type NumberFlag = 'upload-kbps' | 'download-kbps' | 'disk-mb' | 'port'
type TextFlag = 'hop-layer' | 'gateway' | 'network' | 'identity' | 'directory' | 'token-file'

/** The options of the command, as commands.ts declares them. */
type Flags = Partial<
  Record<'topic' | 'document' | 'content' | 'room' | 'admin', string[]> &
    Record<'relay' | 'hop' | 'port-mapping', boolean> &
    Record<NumberFlag | TextFlag, string>
>

const CHECK_EVERY_MS = 1_000
const SUMMARY_EVERY_MS = 600_000
const EXIT_WAIT_MS = 5_000

/**
 * Our API begins every error about an invalid argument with the name of the function. These are the
 * functions that receive this command's options.
 */
const FUNCTION_NAME = /^(?:startPeer|createClient|configure): /

export async function peer(edges: readonly string[], flags: Flags): Promise<void> {
  if (edges.length === 0) {
    throw usageError('The URL of the edge is missing, such as http://localhost:8787')
  }

  const stopped = stopSignal()
  const runningPeer = await startPeer(edges, await toPeerOptions(flags)).catch((error) => {
    throw explainStartError(error)
  })
  const stopLogging = logActivity(runningPeer)

  await stopped
  stopLogging()
  await runningPeer.close()
  log('stopped')

  // The process normally exits by itself. The timer ends it if a socket is still waiting for an
  // unresponsive edge.
  await sleep(EXIT_WAIT_MS, undefined, { ref: false })
}

function usageError(message: string): CommandError {
  return new CommandError(message, helpHint('peer'))
}

/** Converts an expected failure into a CommandError. A bug keeps its error and its stack trace. */
export function explainStartError(error: unknown): unknown {
  if (error instanceof WaypostError) {
    return new CommandError(error.message, error.hint)
  }

  const isMisuse = error instanceof TypeError || error instanceof RangeError
  if (isMisuse && FUNCTION_NAME.test(error.message)) {
    // The user has not called that function, so its name would only confuse.
    return usageError(error.message.replace(FUNCTION_NAME, ''))
  }

  return error
}

async function toPeerOptions(flags: Flags): Promise<PeerOptions> {
  const { gateway, 'token-file': tokenFile } = flags

  // An unreadable file should fail now, and not when the edge first asks for a token.
  if (tokenFile !== undefined) {
    await readToken(tokenFile)
  }

  const options = {
    topics: flags.topic,
    documents: flags.document,
    content: flags.content,
    rooms: flags.room,
    admins: flags.admin,
    relay: flags.relay,
    hop: flags['hop-layer'] ?? flags.hop,
    uploadKbps: parseNumber(flags, 'upload-kbps'),
    downloadKbps: parseNumber(flags, 'download-kbps'),
    diskMb: parseNumber(flags, 'disk-mb'),
    port: parseNumber(flags, 'port'),
    portMapping: gateway === undefined ? flags['port-mapping'] : { gateway },
    network: flags.network,
    identity: flags.identity,
    directory: flags.directory,
    password: process.env.WAYPOST_PASSWORD || undefined,
    token: tokenFile === undefined ? undefined : () => readToken(tokenFile),
    log,
  }

  // An option that is present but undefined would override its default.
  return Object.fromEntries(Object.entries(options).filter(([, value]) => value !== undefined))
}

function parseNumber(flags: Flags, name: NumberFlag): number | undefined {
  const text = flags[name]
  if (text === undefined) {
    return undefined
  }

  if (Number(text) > 0) {
    return Number(text)
  }

  throw usageError(`--${name} must be a number above 0, not "${text}"`)
}

async function readToken(file: string): Promise<string> {
  const text = await readFile(file, 'utf8').catch(({ code }) => {
    throw usageError(`--token-file: cannot read ${file} (${code})`)
  })

  return text.trim()
}

/** Logs state changes and a periodic summary. Returns a function that stops the logging. */
function logActivity(runningPeer: AlwaysOnPeer): () => void {
  const { waypost } = runningPeer
  const { port, webrtc } = nodeStatus(waypost)
  log(`id ${waypost.id}`)
  log(`listening on TCP port ${port}`)

  if (webrtc === 'missing') {
    log('browsers can reach this peer only through the relay: run `npm install node-datachannel`')
  }

  if (runningPeer.tasks.length === 0) {
    log('nothing to do yet: add a --topic, --document, --content or --admin, or add --hop')
  }

  const lastTexts = new Map<string, string>()
  const logChange = (subject: string, text: string) => {
    if (text !== lastTexts.get(subject)) {
      log(`${subject}: ${text}`)
    }

    lastTexts.set(subject, text)
  }

  const logChanges = () => {
    const { edge, online } = waypost.status()
    logChange('edge', online ? `connected to ${edge}` : `waiting for ${edge}`)

    const { mapping } = nodeStatus(waypost)
    if (mapping !== undefined) {
      logChange('port mapping', describeMapping(mapping))
    }
  }

  const summarize = () => {
    const { links } = waypost.status()
    const direct = links.filter(({ via }) => via === 'direct').length
    const storedMb = runningPeer.tasks.reduce((sum, { bytes }) => sum + bytes, 0) / MB
    const memoryMb = process.memoryUsage.rss() / MB
    log(
      `${links.length} links, ${direct} direct; storing ${storedMb.toFixed(1)} MB; memory ${memoryMb.toFixed()} MB`,
    )
  }

  const timers = [setInterval(logChanges, CHECK_EVERY_MS), setInterval(summarize, SUMMARY_EVERY_MS)]
  return () => timers.forEach(clearInterval)
}

function describeMapping(mapping: MappingStatus): string {
  if (mapping.state !== 'mapped') {
    return mapping.state === 'requesting' ? 'waiting for the router' : `failed (${mapping.reason})`
  }

  const { protocol, publicPort, expiresAt } = mapping
  return `public port ${publicPort} by ${protocol}, until ${new Date(expiresAt).toISOString()}`
}

/** Strips control characters, because some of the text comes from other peers. */
function log(line: string): void {
  say(`${new Date().toISOString()} ${line.replace(/\p{Cc}/gu, ' ')}`)
}
