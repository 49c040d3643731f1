// Tells the features that ban peers, such as the blacklist, how a room's members behave. It judges
// each message by the effects that the room's state machine has produced for it.

import type { RoomEffect } from '../../protocol/core/room/server/host-interface.ts'
import type { PeerGuard } from './feature.ts'

/** Reports the peer's dropped frames, and that it is active if a frame was sent or dropped. */
export function reportConduct(
  guard: PeerGuard,
  peer: Uint8Array,
  effects: readonly RoomEffect[],
): void {
  for (const effect of effects) {
    if (effect.kind === 'drop') {
      guard.onDropped(peer, effect.reason)
    }

    if (effect.kind === 'remove' && effect.code === 'flooding') {
      guard.onDropped(peer, effect.code)
    }
  }

  const isActive = effects.some(
    ({ kind }) => kind === 'send' || kind === 'sendAll' || kind === 'drop',
  )
  if (isActive) {
    guard.onPeerActive(peer)
  }
}
