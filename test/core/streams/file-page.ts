// Runs in a page of any browser, and sends or receives files over data channels with a delay. That
// makes the path long enough for a large file to open extra connections.

import type { ReadyRoom, ReadyWaypost } from '../../../client/index.ts'
import type { Report } from '../../support/clients/report.ts'

const DELAY_MS = 25
/** The most that `getRandomValues` fills at once. */
const BLOCK_BYTES = 65_536

let waypost: ReadyWaypost
let room: ReadyRoom
let receiving: Promise<string>
let extraConnectionsMax = 0
const connections: WeakRef<RTCPeerConnection>[] = []

const send = RTCDataChannel.prototype.send as (this: RTCDataChannel, data: unknown) => void
RTCDataChannel.prototype.send = function (this: RTCDataChannel, data: unknown) {
  setTimeout(() => this.readyState === 'open' && send.call(this, data), DELAY_MS)
}

globalThis.RTCPeerConnection = class extends RTCPeerConnection {
  constructor(configuration?: RTCConfiguration) {
    super(configuration)
    connections.push(new WeakRef(this))
  }
}

const report = () => waypost.status().report as Report
const existing = () => connections.flatMap((connection) => connection.deref() ?? [])
const open = () => existing().filter(({ signalingState }) => signalingState !== 'closed')

async function digestOf(file: Blob): Promise<string> {
  return new Uint8Array(await crypto.subtle.digest('SHA-256', await file.arrayBuffer())).join()
}

export async function join(edge: string, name: string): Promise<void> {
  waypost = await sdk.createClient({ edge }).ready
  room = await waypost.room(name).ready

  room.channel('files').on('file', (offer) => {
    receiving = offer.accept().then(digestOf)
  })
}

/** Resolves to the file's digest. `closesHalfway` is the index of a connection to close then. */
export async function sendFile(blocks: number, closesHalfway?: number): Promise<string> {
  const randomBlock = () => crypto.getRandomValues(new Uint8Array(BLOCK_BYTES))
  const file = new Blob(Array.from({ length: blocks }, randomBlock))
  let victim = closesHalfway

  const onProgress = (fraction: number) => {
    const [link] = report().links
    extraConnectionsMax = Math.max(extraConnectionsMax, link?.extraConnections ?? 0)

    if (victim !== undefined && fraction > 0.5 && link?.extraConnections === 3) {
      open()[victim]?.close()
      victim = undefined
    }
  }

  await room.channel('files').sendFile(file, { to: room.peers[0]!, onProgress })
  if (victim !== undefined) {
    throw new Error('the transfer never had three extra connections')
  }

  return digestOf(file)
}

export const received = () => receiving

export const state = () => ({
  via: room.peers[0]?.via,
  extraConnectionsMax,
  open: open().length,
  uncollected: existing().length,
  failures: report().failures ?? null,
})
