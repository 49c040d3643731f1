// The words with which the Network page describes peers, rooms and links.

import { GROUP_PREFIX } from '../../protocol/rooms/origin.ts'
import { count, REGION_ORDER, regionName, shortId } from '../format.ts'
import { sanitize } from '../untrusted-text.ts'
import type { TopologyLink, TopologyPeer } from './responses.ts'

const NAME_CHARS_MAX = 24

const TIER_LABELS: Readonly<Record<string, string>> = {
  server: 'Servers',
  desktop: 'Desktops',
  phone: 'Phones',
}

/** The groups of peers, in the order of the legend. Each has a colour in graph.css. */
export const GROUPS = [...Object.keys(TIER_LABELS), ...REGION_ORDER]

/** Peers are coloured by their tier (the kind of device) if it is known, or else by region. */
export function peerGroup(peer: TopologyPeer | undefined): string {
  return peer?.tier ?? peer?.region ?? 'unknown'
}

export function groupLabel(group: string): string {
  return TIER_LABELS[group] ?? regionName(group)
}

export function peerLabel(peer: TopologyPeer | undefined): string {
  const name = sanitize(peer?.name ?? peer?.userId ?? '', NAME_CHARS_MAX)
  return name || shortId(peer?.id ?? '')
}

/** The prefixes of hidden rooms' names, and what we call those rooms. */
const HIDDEN_ROOMS = [
  { prefix: GROUP_PREFIX, title: 'topic mesh' },
  { prefix: 'waypost/private/', title: 'hop' },
]

/** The name of a hidden room ends in a hash, so only its last characters are shown. */
export function roomLabel(name: string, charsMax: number): string {
  const hidden = HIDDEN_ROOMS.find(({ prefix }) => name.startsWith(prefix))
  const label = hidden ? `${hidden.title} ${shortId(name)}` : name
  return sanitize(label, charsMax)
}

/**
 * Like the Status panel, this counts a link as direct or relayed only once both ends have reported
 * it.
 */
export function describePaths(links: readonly TopologyLink[]): string {
  const linksByKind = Object.groupBy(links, (link) => (link.oneSided ? 'oneSided' : link.path))
  const { direct = [], relay = [], oneSided } = linksByKind

  const oneSidedText = oneSided ? `, ${count(oneSided.length)} reported by only one end` : ''
  return `${count(direct.length)} direct, ${count(relay.length)} relayed${oneSidedText}`
}
