// Implements `npx waypost peer`, which runs an always-on peer until SIGINT or SIGTERM and logs what
// it does.

import { readFile } from 'node:fs/promises'
import { parseArgs } from 'node:util'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { type MappingStatus, nodeStatus } from '../index.ts'
import type { AlwaysOnPeer, PeerOptions } from './api.ts'
import { DISK_MB, MB, UPLOAD_KBPS } from './limits.ts'
import { openPeer } from './peer.ts'

const USAGE = `Usage: npx waypost peer <url of the edge> [options]

Runs a peer that stays online on behalf of others. You can repeat the first five options.

  --topic <name>          Forward the messages of a topic
  --document <url>        Keep a document. The invite URL comes from members.invite('read')
  --content <cid>         Store and provide content in the DHT
  --room <name>           Stay in a room
  --admin <id>            Let the client with this id send documents and content to keep
  --relay                 Relay encrypted traffic between neighbours that cannot reach each other
  --hop                   Act as a hop for private routes
  --hop-layer <layer>     Act as a hop in this layer: entry, middle or delivery

  --upload-kbps <n>       Default: ${UPLOAD_KBPS}
  --download-kbps <n>     Default: no limit
  --disk-mb <n>           Disk space for documents and content. Default: ${DISK_MB}
  --port <n>              The TCP port for other Node peers. Default: any free port
  --port-mapping          Ask the router to forward that port
  --gateway <address>     Ask the router at this IPv4 address to forward that port

  --network <name>        The network to join. Default: default
  --identity <name>       The name of the stored identity. Default: peer
  --directory <folder>    Where the identity and its data are stored. Default: ~/.waypost/identities
  --token-file <file>     File with the token for a closed edge. It is read again when the token expires

WAYPOST_PASSWORD in the environment is the password of the rooms and topics.
`

const TEXT = { type: 'string' } as const
const TEXTS = { type: 'string', multiple: true } as const
const FLAG = { type: 'boolean' } as const
const OPTIONS = {
  topic: TEXTS,
  document: TEXTS,
  content: TEXTS,
  room: TEXTS,
  admin: TEXTS,
  relay: FLAG,
  hop: FLAG,
  'hop-layer': TEXT,
  'upload-kbps': TEXT,
  'download-kbps': TEXT,
  'disk-mb': TEXT,
  port: TEXT,
  'port-mapping': FLAG,
  gateway: TEXT,
  network: TEXT,
  identity: TEXT,
  directory: TEXT,
  'token-file': TEXT,
  help: { type: 'boolean', short: 'h' },
} as const

const WATCH_MS = 1_000
const SUMMARY_MS = 600_000

/**
 * Runs the `waypost peer` command with the given arguments, and resolves to its exit code.
 * @hidden
 */
export async function runPeerCommand(args: readonly string[]): Promise<number> {
  const stopped = new Promise((resolve) => process.once('SIGINT', resolve).once('SIGTERM', resolve))
  let peer: AlwaysOnPeer

  try {
    const { values, positionals: edges } = parseArgs({
      args,
      options: OPTIONS,
      allowPositionals: true,
    })

    if (values.help) {
      return print(process.stdout, USAGE, 0)
    }

    if (edges.length === 0) {
      throw new TypeError('The URL of the edge is missing, such as http://localhost:8787')
    }

    peer = await openPeer(edges, await optionsOf(values))
  } catch (error) {
    if (![TypeError, RangeError, WaypostError].some((kind) => error instanceof kind)) {
      throw error
    }

    const [message = ''] = (error as Error).message.split('. To specify a positional argument')
    const hint = 'npx waypost peer --help lists the options.'
    return print(process.stderr, `${message.replace(/^(?:connect|startPeer): /, '')}\n${hint}\n`, 1)
  }

  const stopReports = report(peer)
  await stopped
  stopReports()
  await peer.close()
  log('stopped')

  return 0
}

type Values = ReturnType<typeof parseArgs<{ options: typeof OPTIONS }>>['values']

async function optionsOf(values: Values): Promise<PeerOptions> {
  const numberOf = (name: 'upload-kbps' | 'download-kbps' | 'disk-mb' | 'port') => {
    const text = values[name]
    if (text === undefined || Number(text) > 0) {
      return text && Number(text)
    }

    throw new RangeError(`--${name} must be a number above 0, not "${text}"`)
  }

  const file = values['token-file']
  const readToken = () =>
    readFile(file ?? '', 'utf8').catch(({ code }) => {
      throw new RangeError(`--token-file: cannot read ${file} (${code})`)
    })

  if (file !== undefined) {
    await readToken()
  }

  const options = {
    topics: values.topic,
    documents: values.document,
    content: values.content,
    rooms: values.room,
    admins: values.admin,
    relay: values.relay,
    hop: values['hop-layer'] ?? values.hop,
    uploadKbps: numberOf('upload-kbps'),
    downloadKbps: numberOf('download-kbps'),
    diskMb: numberOf('disk-mb'),
    port: numberOf('port'),
    portMapping:
      values.gateway === undefined ? values['port-mapping'] : { gateway: values.gateway },
    network: values.network,
    identity: values.identity,
    directory: values.directory,
    password: process.env.WAYPOST_PASSWORD || undefined,
    token: file && (async () => (await readToken()).trim()),
    log,
  }

  return Object.fromEntries(Object.entries(options).filter(([, value]) => value !== undefined))
}

/** Logs state changes and a periodic summary. Returns a function that stops the logging. */
function report(peer: AlwaysOnPeer): () => void {
  const { waypost } = peer
  const { port, webrtc } = nodeStatus(waypost)
  log(`id ${waypost.id}`)
  log(`listening on TCP port ${port}`)

  if (webrtc === 'missing') {
    log('browsers can reach this peer only through the relay: run `npm install node-datachannel`')
  }

  if (peer.tasks.length === 0) {
    log('nothing to do yet: add a --topic, --document, --content or --admin, or add --hop')
  }

  const last = new Map<string, string>()
  const changed = (subject: string, text: string) => {
    if (text !== last.get(subject)) {
      log(`${subject}: ${text}`)
    }

    last.set(subject, text)
  }

  const watch = () => {
    const [{ edge, online }, { mapping }] = [waypost.status(), nodeStatus(waypost)]
    changed('edge', online ? `connected to ${edge}` : `waiting for ${edge}`)

    if (mapping !== undefined) {
      changed('port mapping', mappingText(mapping))
    }
  }

  const summarize = () => {
    const { links } = waypost.status()
    const direct = links.filter(({ via }) => via === 'direct').length
    const storedMb = peer.tasks.reduce((sum, { bytes }) => sum + bytes, 0) / MB
    const memoryMb = process.memoryUsage.rss() / MB
    log(
      `${links.length} links, ${direct} direct; storing ${storedMb.toFixed(1)} MB; memory ${memoryMb.toFixed()} MB`,
    )
  }

  const timers = [setInterval(watch, WATCH_MS), setInterval(summarize, SUMMARY_MS)]
  return () => timers.forEach(clearInterval)
}

function mappingText(mapping: MappingStatus): string {
  if (mapping.state !== 'mapped') {
    return mapping.state === 'requesting' ? 'waiting for the router' : `failed (${mapping.reason})`
  }

  const { protocol, publicPort, expiresAt } = mapping
  return `public port ${publicPort} by ${protocol}, until ${new Date(expiresAt).toISOString()}`
}

/** Strips control characters, because some of the text comes from other peers. */
function log(line: string): void {
  process.stdout.write(`${new Date().toISOString()} ${line.replace(/\p{Cc}/gu, ' ')}\n`)
}

function print(stream: NodeJS.WriteStream, text: string, code: number): number {
  stream.write(text)
  return code
}
