// Live cursors. Positions are fractions of the page's size, because windows differ in size.

import type { Room } from '../../client/index.ts'
import { find, make } from '../dom.ts'
import { nameOf, type Profile } from './profile.ts'

export function sharePointer(room: Room<Profile>, signal: AbortSignal): void {
  const page = find(document, '#page-try', HTMLElement)
  const move = ({ clientX, clientY }: PointerEvent) => {
    const { left, top, width, height } = page.getBoundingClientRect()
    room.updatePresence({ x: (clientX - left) / width, y: (clientY - top) / height })
  }
  page.addEventListener('pointermove', move, { signal })
}

/** Validates each position, because other applications may be in the room too. */
export function showPointers(room: Room<Profile>): void {
  const pointers = room.peers.flatMap((peer) => {
    const { x, y, color } = peer.presence
    if (typeof x !== 'number' || typeof y !== 'number' || !isShare(x) || !isShare(y)) return []
    const pointer = make('span', { class: 'pointer' }, nameOf(peer))
    pointer.style.left = `${x * 100}%`
    pointer.style.top = `${y * 100}%`
    pointer.style.borderColor = String(color)
    return [pointer]
  })
  find(document, '#pointers', HTMLElement).replaceChildren(...pointers)
}

const isShare = (value: number) => value >= 0 && value <= 1
