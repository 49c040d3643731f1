// Calls one hook of `EdgeFeature` (feature.ts, which documents them) on all enabled features. A
// check ends with the first feature that refuses.

import type { EdgeContext } from './feature.ts'

export const findBan = (c: EdgeContext, peer: Uint8Array) =>
  firstRefusal(c.get('features'), (feature) => feature.checkBan?.(c, peer))

export const findRevocation = (c: EdgeContext, peer: Uint8Array) =>
  firstRefusal(c.get('features'), (feature) => feature.checkRevocation?.(c, peer))

export const admitNewPeer = (c: EdgeContext) =>
  firstRefusal(c.get('features'), (feature) => feature.admitNewPeer?.(c))

export function minProofOfWorkBits(c: EdgeContext): number {
  return Math.max(...c.get('features').map((feature) => feature.minProofOfWorkBits?.(c) ?? 0))
}

/** Notifies all features that an authenticated peer misbehaved. */
export function reportOffence(c: EdgeContext, peer: Uint8Array, reason: string): void {
  for (const feature of c.get('features')) {
    feature.reportOffence?.(c, peer, reason)
  }
}

/** Runs `check` on the items in order, and stops at the first refusal. */
export async function firstRefusal<Item, Refusal>(
  items: readonly Item[],
  check: (item: Item) => Refusal | undefined | Promise<Refusal | undefined>,
): Promise<Refusal | undefined> {
  for (const item of items) {
    const result = check(item)

    // Most checks return undefined synchronously, and awaiting each of them would slow down every
    // request.
    const refusal = result === undefined ? undefined : await result
    if (refusal !== undefined) {
      return refusal
    }
  }

  return undefined
}
