// One relay object's view of the tree: its parent and children, how many subscribers are behind each,
// and where a newcomer or a message goes next.
//
// Regions are children of the root. Counts travel along the tree. Messages take a shortcut between
// regions, because a detour over the root would cross an ocean twice.

import { isRegion, milesBetween, type Region } from '../../core/edge/regions.ts'
import { parentOf, ROOT } from '../address.ts'
import {
  BRANCHES_MAX,
  CHILD_FILL,
  CHILD_KEPT_MS,
  COUNT_DRIFT,
  COUNT_REPEAT_MS,
  MERGE_FILL,
} from './limits.ts'

/** The counts in each call and each reply between objects. */
export interface Tally {
  /** Subscribers on the sender's side of the tree. */
  readonly size: number
  /** Objects at and below the sender. */
  readonly objects: number
  /** From the root: all regions. From a region: those that it calls itself. */
  readonly regions: readonly string[]
}

/** The one row that an object stores, and only in a topic with several objects. */
export interface StoredTree {
  readonly children: readonly (readonly [node: string, size: number, objects: number])[]
  readonly outside: number
  readonly regions: readonly string[]
  /** The object has subscribers, or something to pass on for which no caller waits. */
  readonly isActive: boolean
}

interface Child {
  size: number
  objects: number
  keptUntilMs: number
}

/** `before` is undefined if the object has slept, and forgot what it said. */
export function hasDrifted(now: number, before: number | undefined): boolean {
  return before === undefined || Math.abs(now - before) > before * COUNT_DRIFT
}

export class Tree {
  readonly node: string
  /** Sockets of this object. */
  own = 0
  /** Subscribers on the parent's side. */
  outside: number
  readonly #socketsMax: number
  readonly #parent: string | undefined
  readonly #children = new Map<string, Child>()
  /** Of a region: the other regions, as the root last listed them. */
  #siblings: readonly string[]
  /** What the parent and each child last heard from us. For a child it is the size of the whole topic. */
  readonly #told = new Map<string, number>()
  #repeatAtMs = 0
  #stored: StoredTree | undefined

  constructor(node: string, own: number, socketsMax: number, stored?: StoredTree) {
    this.node = node
    this.own = own
    this.#socketsMax = socketsMax
    this.#parent = parentOf(node)
    this.#stored = stored
    this.outside = stored?.outside ?? 0
    this.#siblings = stored?.regions ?? []
    for (const [child, size, objects] of stored?.children ?? [])
      this.#children.set(child, { size, objects, keptUntilMs: 0 })
    if (this.#parent !== undefined && stored === undefined) this.#told.set(this.#parent, 0)
  }

  get size(): number {
    return this.#inside + this.outside
  }

  get objects(): number {
    let objects = 1
    for (const child of this.#children.values()) objects += child.objects
    return objects
  }

  get regions(): readonly string[] {
    return this.node === ROOT ? [...this.#children.keys()].filter(isRegion) : this.#siblings
  }

  get #inside(): number {
    let size = this.own
    for (const child of this.#children.values()) size += child.size
    return size
  }

  /** Returns the objects that get a message next. `from` is undefined for a message of our own sockets. */
  nextHops(from: string | undefined, covered: readonly string[]): string[] {
    const isFromBelow = from === undefined || parentOf(from) === this.node
    const above = isFromBelow && this.#parent !== undefined ? [this.#parent, ...this.#siblings] : []
    const below = [...this.#children.keys()].filter((child) => child !== from && !covered.includes(child))
    return [...above, ...below]
  }

  /** Returns the neighbours in the tree whose count is out of date. */
  outdated(nowMs: number): string[] {
    const { size } = this
    const nodes = [...this.#children.keys()].filter((child) => hasDrifted(size, this.#told.get(child)))
    if (this.#parent === undefined) return nodes
    const inside = this.#inside
    const isDue =
      hasDrifted(inside, this.#told.get(this.#parent)) || (inside > 0 && nowMs >= this.#repeatAtMs)
    return isDue ? [this.#parent, ...nodes] : nodes
  }

  tallyFor(node: string, nowMs: number): Tally {
    const child = this.#children.get(node)
    const isBelow = parentOf(node) === this.node
    if (isBelow) this.#told.set(node, this.size)
    if (node === this.#parent) {
      this.#told.set(node, this.#inside)
      this.#repeatAtMs = nowMs + COUNT_REPEAT_MS
    }
    const size = isBelow ? this.size - (child?.size ?? 0) : this.#inside
    return { size, objects: this.objects, regions: this.regions }
  }

  hear(node: string, { size, objects, regions }: Tally, nowMs: number): void {
    if (node === this.#parent) {
      this.outside = size
      if (isRegion(this.node)) this.#siblings = regions.filter((region) => region !== this.node)
    } else if (parentOf(node) === this.node) {
      const keptUntilMs = this.#children.get(node)?.keptUntilMs ?? 0
      if (size > 0 || nowMs < keptUntilMs) this.#children.set(node, { size, objects, keptUntilMs })
      else this.#children.delete(node)
    }
  }

  /** The parent may have missed our count, so the next event repeats it. */
  callFailed(node: string): void {
    if (node === this.#parent) this.#repeatAtMs = 0
  }

  /** For the root. Returns the region that takes a newcomer, or undefined if the newcomer stays in the root's part. */
  regionFor(region: Region, home: Region | undefined, isCrowded: boolean): string | undefined {
    if (this.#children.has(region)) return region
    if (region === home || !isCrowded) return undefined
    const regions = this.regions as readonly Region[]
    if (regions.length + 1 < BRANCHES_MAX) return region
    const [nearest] = [...(home === undefined ? [] : [home]), ...regions].sort(
      (a, b) => milesBetween(region, a) - milesBetween(region, b),
    )
    return nearest === home ? undefined : nearest
  }

  /** Returns the first child with room. Each level is filled before the next, so the tree stays flat. */
  childWithRoom(): string {
    const names = Array.from({ length: BRANCHES_MAX }, (_, i) => `${this.node}.${i + 1}`)
    // A child that exists comes first. A new one cannot replay what a subscriber missed while it moved.
    names.sort((a, b) => Number(this.#children.has(b)) - Number(this.#children.has(a)))
    for (let objects = 1; ; objects = objects * BRANCHES_MAX + 1) {
      const room = objects * Math.floor(this.#socketsMax * CHILD_FILL)
      const child = names.find((name) => (this.#children.get(name)?.size ?? 0) < room)
      if (child !== undefined) return child
    }
  }

  /** Returns a child whose subscribers fit here. Each object costs a request for each message, so it should not stay for a few. */
  childToMerge(nowMs: number): string | undefined {
    for (const [node, { size, objects, keptUntilMs }] of this.#children) {
      const fits = objects === 1 && this.own + size <= this.#socketsMax * MERGE_FILL
      if (fits && !isRegion(node) && nowMs >= keptUntilMs) return node
    }
    return undefined
  }

  /** Returns true if nobody subscribes at or below this object, or this child of it. Messages may then bypass it. */
  isEmpty(node = this.node): boolean {
    return (node === this.node ? this.#inside : (this.#children.get(node)?.size ?? 0)) === 0
  }

  /** Counts a newcomer that we send to a child, so that messages go there at once. */
  expect(node: string, nowMs: number): void {
    const { size = 0, objects = 1 } = this.#children.get(node) ?? {}
    this.#children.set(node, { size: size + 1, objects, keptUntilMs: nowMs + CHILD_KEPT_MS })
  }

  /** Returns the row to store if the stored one is out of date. `stored` is undefined if the row can be deleted. */
  changedRow(isActive: boolean): { readonly stored: StoredTree | undefined } | undefined {
    const before = this.#stored
    const isNeeded = this.#children.size > 0 || (this.#parent !== undefined && isActive)
    if (isNeeded ? before?.isActive === isActive && !this.#differsFrom(before) : before === undefined)
      return undefined
    const children = [...this.#children].map(([node, { size, objects }]) => [node, size, objects] as const)
    this.#stored = isNeeded
      ? { children, outside: this.outside, regions: this.#siblings, isActive }
      : undefined
    return { stored: this.#stored }
  }

  #differsFrom({ children, outside, regions }: StoredTree): boolean {
    return (
      children.length !== this.#children.size ||
      children.some(([node, size]) => hasDrifted(this.#children.get(node)?.size ?? -1, size)) ||
      hasDrifted(this.outside, outside) ||
      regions.join() !== this.#siblings.join()
    )
  }
}
