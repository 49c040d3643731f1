// The functions that slow-line.ts runs in pages. Each one is serialized separately, so they can
// only share the global `player`.

import type { ConnectionSettings } from '../../../../client/features/connections/index.ts'
import type { Peer, ReadyRoom } from '../../../../client/index.ts'

declare global {
  var player: {
    readonly room: ReadyRoom
    readonly connections: readonly RTCPeerConnection[]
    peer(name: string): Peer
    /** The game's round-trip times, keyed by the time at which each message was sent. */
    readonly roundTrips: Map<number, number | undefined>
    bytes: number
  }
}

interface Entering {
  readonly edge: string
  readonly room: string
  readonly name: string
  readonly settings: Partial<ConnectionSettings> | undefined
}

/**
 * Resolves once the links to both other peers are direct. Calls `configure()` only if the case has
 * settings.
 */
export async function enter({ edge, room: roomName, name, settings }: Entering): Promise<void> {
  const connections: RTCPeerConnection[] = []
  globalThis.RTCPeerConnection = class extends RTCPeerConnection {
    constructor(configuration?: RTCConfiguration) {
      super(configuration)
      connections.push(this)
    }
  }

  const waypost = await sdk.connect(edge)
  if (settings !== undefined) {
    await sdk.configure(waypost, settings)
  }

  const room = await waypost.room(roomName, { presence: { name } }).ready
  const peer = (name: string) => room.peers.find(({ presence }) => presence.name === name) as Peer
  globalThis.player = { room, connections, peer, roundTrips: new Map(), bytes: 0 }
  room
    .channel('move')
    .on('message', (at, { from }) => room.channel('echo').send(at, { to: from, reliable: false }))
  room
    .channel<number>('echo')
    .on('message', (at) => void player.roundTrips.set(at, performance.now() - at))
  room.channel('files').on('file', (offer) => {
    const write = ({ length }: Uint8Array) => {
      player.bytes += length
    }
    offer
      .stream()
      .pipeTo(new WritableStream({ write }))
      .catch(() => {})
  })

  sdk.openCall(room).on('stream', (srcObject) => {
    document.body.append(
      Object.assign(document.createElement('video'), { srcObject, autoplay: true }),
    )
  })

  while (room.peers.filter(({ via, presence }) => via === 'direct' && presence.name).length < 2) {
    await new Promise((resolve) => setTimeout(resolve, 100))
  }
}

export function startGame(): void {
  setInterval(() => {
    const at = performance.now()
    player.roundTrips.set(at, undefined)
    void player.room.channel('move').send(at, { to: player.peer('eve'), reliable: false })
  }, 50)
}

export async function startCall(to: string): Promise<void> {
  const camera = await navigator.mediaDevices.getUserMedia({
    audio: true,
    video: { width: 320, height: 240 },
  })
  sdk.openCall(player.room).share(camera, { to: player.peer(to) })
}

export function sendEndlessFile(to: string): void {
  const file = new File([new Uint8Array(20_000_000)], 'film')
  player.room
    .channel('files')
    .sendFile(file, { to: player.peer(to) })
    .catch(() => {})
}

export const showsVideo = () => (document.querySelector('video')?.videoWidth ?? 0) > 0

export const movedBytes = () => player.bytes

/**
 * Measures the game's round-trip times. A message that is never echoed counts as slower than all
 * the others.
 */
export async function measureGame(forMs: number) {
  const fromMs = performance.now()
  await new Promise((resolve) => setTimeout(resolve, forMs))

  const sent = [...player.roundTrips].filter(([at]) => at >= fromMs && at < fromMs + forMs - 2_000)
  const times = sent.map(([, ms]) => ms ?? 99_999).sort((a, b) => a - b)
  const at = (part: number) => Math.round(times[Math.floor(times.length * part)] ?? Number.NaN)

  return {
    p50Ms: at(0.5),
    p95Ms: at(0.95),
    lost: sent.filter(([, ms]) => ms === undefined).length,
    of: sent.length,
  }
}

/**
 * Measures the call with the browser's own statistics, whose round-trip times come from RTCP and
 * ICE.
 */
export async function measureCall(forMs: number) {
  const call = player.connections.find(
    (each) => each.connectionState === 'connected' && each.getReceivers().length > 0,
  )
  if (call === undefined) {
    throw new Error('the call has no connection')
  }

  const read = async () => [...(await call.getStats()).values()]
  const before = await read()
  const roundTrips = new Map<string, number>()

  for (const endMs = performance.now() + forMs; performance.now() < endMs;) {
    await new Promise((resolve) => setTimeout(resolve, 500))
    for (const {
      id,
      roundTripTime,
      roundTripTimeMeasurements,
      currentRoundTripTime,
      responsesReceived,
      nominated,
    } of await read()) {
      const seconds = roundTripTime ?? (nominated ? currentRoundTripTime : undefined)
      if (seconds !== undefined) {
        roundTrips.set(`${id} ${roundTripTimeMeasurements ?? responsesReceived}`, seconds * 1_000)
      }
    }
  }

  const after = await read()
  const grown = (kind: string, field: string) => {
    const of = (all: typeof before) =>
      all.find((each) => each.type === 'inbound-rtp' && each.kind === kind)?.[field] ?? 0
    return of(after) - of(before)
  }

  const times = [...roundTrips.values()].sort((a, b) => a - b)
  const at = (part: number) => Math.round(times[Math.floor(times.length * part)] ?? Number.NaN)
  return {
    p50Ms: at(0.5),
    p95Ms: at(0.95),
    lostPackets: grown('audio', 'packetsLost') + grown('video', 'packetsLost'),
    picturesPerSecond: Math.round((grown('video', 'framesDecoded') * 1_000) / forMs),
    videoKbps: Math.round((grown('video', 'bytesReceived') * 8) / forMs),
  }
}
