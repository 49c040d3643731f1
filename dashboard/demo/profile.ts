// The name and colour that a visitor shows to the others. This tab keeps ours, so a reload does not change them.

import { make } from '../dom.ts'
import { sanitize } from '../untrusted-text.ts'

export interface Profile {
  name: string
  color: string
  /** Where we point: see cursors.ts. */
  x?: number
  y?: number
}

/** A peer, or our own room. Other applications may be in the room too, so a peer's presence may be anything. */
export interface HasProfile {
  readonly presence: Partial<Profile>
}

const KEY = 'waypost.profile'
const NAME_CHARS_MAX = 32
const ADJECTIVES = 'Amber Brisk Calm Clear Early Gentle Golden Lunar Misty Northern Quiet Silver'.split(' ')
const ANIMALS = 'Badger Crane Falcon Finch Heron Ibex Lynx Marten Otter Owl Puffin Robin Seal Swan'.split(' ')
/** Each is visible on a light and on a dark page. */
const COLORS = ['#d9573f', '#c98512', '#5c9a2e', '#1f9d8b', '#3b8bd4', '#7c74e0', '#b45fc8', '#d4588f']

export function loadProfile(): Profile {
  try {
    const { name, color } = JSON.parse(sessionStorage.getItem(KEY) ?? '')
    return { name, color }
  } catch {
    return { name: `${pick(ADJECTIVES)} ${pick(ANIMALS)}`, color: pick(COLORS) }
  }
}

export function saveProfile(profile: Profile): void {
  try {
    sessionStorage.setItem(KEY, JSON.stringify(profile))
  } catch {
    // The browser blocks storage. The profile lasts until the next reload.
  }
}

export function nameOf({ presence }: HasProfile): string {
  return (typeof presence.name === 'string' && sanitize(presence.name, NAME_CHARS_MAX)) || 'Unnamed'
}

/** The browser ignores a value that is no colour. */
export function dotOf({ presence }: HasProfile): HTMLElement {
  const dot = make('i', { class: 'dot', 'aria-hidden': 'true' })
  dot.style.backgroundColor = String(presence.color)
  return dot
}

function pick(list: readonly string[]): string {
  return list[Math.floor(Math.random() * list.length)] as string
}
