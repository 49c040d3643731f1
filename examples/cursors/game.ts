// The rules of the game, and the hook that keeps every player's copy of it up to date.
//
// The room's host runs the game: it ends each round, counts the points, and sends the whole state
// to everyone. So a player who joins late needs only one message, and anyone can take over.
import { useEffect, useState } from 'react'
import type { Room } from 'waypost'
import { useHost, useListener } from 'waypost/react'

export interface Presence {
  name: string
  cursor?: { x: number; y: number } | null
}

export interface Game {
  round: number
  /** The index of the dish that scores in this round. */
  order: number
  /** By `room.now()`, so the round ends at the same moment for everyone. */
  endsAt: number
  /** Points by connection id. */
  scores: Record<string, number>
}

export const ROUND_MS = 3_000

export const DISHES = [
  { label: 'Pizza', emoji: '🍕', x: 0.25, y: 0.25 },
  { label: 'Sushi', emoji: '🍣', x: 0.75, y: 0.25 },
  { label: 'Tacos', emoji: '🌮', x: 0.25, y: 0.75 },
  { label: 'Salad', emoji: '🥗', x: 0.75, y: 0.75 },
]

/** Returns the index of the dish under a player's cursor, or -1. */
export function dishAt({ cursor }: Partial<Presence>): number {
  return DISHES.findIndex(
    ({ x, y }) => cursor && Math.abs(cursor.x - x) < 0.25 && Math.abs(cursor.y - y) < 0.25,
  )
}

function nextRound(room: Room<Presence>, game: Game | undefined): Game {
  const scores: Game['scores'] = {}
  for (const { connectionId, presence } of room.everyone) {
    const before = game?.scores[connectionId] ?? 0
    scores[connectionId] = dishAt(presence) === game?.order ? before + 1 : before
  }

  // The same dish is never ordered twice in a row, so everyone has to move.
  const step = 1 + Math.floor(Math.random() * (DISHES.length - 1))
  return {
    round: (game?.round ?? 0) + 1,
    order: ((game?.order ?? 0) + step) % DISHES.length,
    endsAt: room.now() + ROUND_MS,
    scores,
  }
}

export function useGame(room: Room<Presence>): Game | undefined {
  const [game, setGame] = useState<Game>()
  const host = useHost(room)
  const channel = room.channel<Game>('game')

  // Any player can send on the channel, and so can a host that does not know that it was replaced.
  useListener(channel, 'message', (received, { from }) => {
    if (from.connectionId === room.host?.connectionId) {
      setGame(received)
    }
  })

  useListener(room, 'join', (peer) => {
    if (host?.isSelf && game !== undefined) {
      channel.send(game, { to: peer }).catch(console.warn)
    }
  })

  useEffect(() => {
    if (!host?.isSelf) {
      return
    }

    // A new host lets the current round finish, and continues from there.
    const remainingMs = (game?.endsAt ?? 0) - room.now()
    const timer = setTimeout(
      () => {
        const next = nextRound(room, game)
        setGame(next)
        channel.send(next).catch(console.warn)
      },
      Math.max(0, remainingMs),
    )

    return () => clearTimeout(timer)
  }, [room, channel, host, game])

  return game
}
