// This isolate's copy of the direct connection attempts that rarely work, which the metrics service
// sends in answer to each report. Clients are told to skip those that concern them.
//
// The service names both ends of an attempt, each by its internet provider and its type of NAT. A
// client needs only the entries for its own provider, so we index them by that.

import {
  type AttemptKind,
  kindsByProvider,
  type PairKey,
} from '../../protocol/monitoring/attempts.ts'

let kindsByProviderAsn = kindsByProvider([])

export function replaceSkipList(pairs: readonly PairKey[]): void {
  kindsByProviderAsn = kindsByProvider(pairs)
}

/** `providerAsn` is the autonomous system number of the client's internet provider. */
export function listAttemptsToSkip(providerAsn: number): AttemptKind[] {
  return [...(kindsByProviderAsn.get(providerAsn) ?? [])]
}
