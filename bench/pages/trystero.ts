// Enters a room with Trystero's torrent strategy, which finds peers through a WebTorrent tracker.

import { joinRoom } from '@trystero-p2p/torrent'
import { iceServers } from './chat.ts'

/** Trystero has no event for having reached the tracker, so a host allows enough time for that. */
const ANNOUNCE_MS = 1_000

export function enter(name: string) {
  const relayConfig = { urls: [`wss://${location.host}`] }
  return joinRoom({ appId: 'bench', relayConfig, rtcConfig: { iceServers } }, name)
}

export function announced(): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, ANNOUNCE_MS))
}

export function peerJoined(room: ReturnType<typeof enter>): Promise<unknown> {
  return new Promise((resolve) => {
    room.onPeerJoin = resolve
  })
}
