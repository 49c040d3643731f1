// The hooks that show who is in a room or a private document. Each participant has a *presence*: a
// small object, such as a name and a cursor position, that all others see.

import { useCallback, useMemo } from 'react'
import type { Contact, Peer, PresenceScope, RoomPeer, RoomSelf } from '../index.ts'
import { useSelected, watchState } from './values.ts'

// These are constants, so that a hook returns the same object in each render.
const NO_PEERS: never[] = []
const NO_PRESENCE = {}

function watchOwnPresence(scope: Pick<PresenceScope, 'on'>, onChange: () => void) {
  return [scope.on('presence', onChange)]
}

/**
 * Returns your own presence in a room or a private document, and a function that merges changes
 * into it. That function does nothing once the room or document has closed.
 *
 * @example
 * const [presence, updatePresence] = usePresence(room)
 */
export function usePresence<Presence extends object>(
  scope: PresenceScope<Presence> | undefined,
): [Partial<Presence>, (changes: Partial<Presence>) => void] {
  const update = useCallback(
    (changes: Partial<Presence>) => {
      if (scope?.state !== 'closed') {
        scope?.updatePresence(changes)
      }
    },
    [scope],
  )

  const presence = useSelected(scope, {
    watch: watchOwnPresence,
    select: ({ presence }) => presence,
  })
  return [presence ?? NO_PRESENCE, update]
}

/**
 * Returns the `self` of a room or a document, and re-renders when it changes. It is
 * undefined until you have joined.
 *
 * @example
 * const self = useSelf(room)
 * const players = [...(self ? [self] : []), ...usePeers(room)]
 */
export function useSelf<Self extends RoomSelf<object>>(
  scope: (Pick<PresenceScope, 'on'> & { readonly self: Self | undefined }) | undefined,
): Self | undefined {
  // A room's `self` also changes with its state, and gets new claims by reconnecting.
  const watch = (scope: Pick<PresenceScope, 'on'>, onChange: () => void) => [
    ...watchOwnPresence(scope, onChange),
    watchState(scope, onChange),
  ]

  return useSelected(scope, { watch, select: ({ self }) => self })
}

/** A room or a document whose peers have this type. */
interface ScopeWith<Member> extends Pick<PresenceScope<object>, 'on' | 'self'> {
  readonly peers: readonly Member[]
}

const PEER_EVENTS = ['join', 'leave', 'update'] as const

/**
 * Returns everyone else in a room or a private document. With `select`, returns the selected value
 * for each peer, and the component re-renders only when one of these values changes.
 *
 * @example
 * const names = usePeers(room, (peer) => peer.presence.name)
 */
export function usePeers<Member extends Peer<object> = RoomPeer, Selected = Member>(
  scope: ScopeWith<Member> | undefined,
  select?: (peer: Member) => Selected,
): Selected[] {
  const watch = (scope: ScopeWith<Member>, onChange: () => void) => [
    ...PEER_EVENTS.map((event) => scope.on(event, onChange)),
    watchState(scope, onChange),
  ]
  const read = ({ peers }: ScopeWith<Member>) =>
    peers.map((peer) => (select ? select(peer) : (peer as Member & Selected)))

  return useSelected(scope, { watch, select: read }) ?? NO_PEERS
}

function personId({ userId, id }: Contact): string {
  return userId ?? id
}

/**
 * Returns the other people in a room or a private document, by user id, or by peer id for a guest.
 * Whereas `usePeers` lists every tab, this has one tab of each person, and prefers one that is
 * connected. Your own other tabs are left out.
 *
 * @example
 * const people = usePeople(room)
 * const label = people.get('bob')?.presence.name ?? 'Bob is offline'
 */
export function usePeople<Member extends RoomPeer<object> = RoomPeer>(
  scope: ScopeWith<Member> | undefined,
): ReadonlyMap<string, Member> {
  const peers = usePeers(scope)
  const ownId = scope?.self && personId(scope.self)

  return useMemo(() => {
    const people = new Map<string, Member>()
    for (const peer of peers) {
      const id = personId(peer)
      if (id !== ownId && people.get(id)?.state !== 'connected') {
        people.set(id, peer)
      }
    }

    return people
  }, [peers, ownId])
}
