// `waypost/experimental/react`: the hooks of the experimental features. Each one imports its
// feature when it is first used.

import type { Agreement, AgreementOptions, openAgreement } from '../agreement/index.ts'
import { loadCode, type Waypost } from '../core/index.ts'
import type { HandleStatus, Pending } from './types.ts'
import { type HandleKind, useHandle } from './use-handle.ts'

/**
 * What `useAgreement` accepts: a room for that room's agreement, or the client for the network-wide
 * one.
 */
type AgreementScope = Parameters<typeof openAgreement>[0] | Waypost

/** The details of an agreement that `useAgreement` returns beside it. */
type AgreementDetails = Pick<Agreement, 'members' | 'canVote'>

/** `useHandle` opens nothing without a name, but a scope has only one agreement. */
const UNNAMED = true

type AgreementKind = HandleKind<
  AgreementScope,
  typeof UNNAMED,
  AgreementOptions,
  Agreement,
  AgreementDetails
>

const AGREEMENTS: AgreementKind = {
  async open(scope, _, options) {
    const code = await loadCode(() => import('../agreement/index.ts'))
    return code.openAgreement(scope, options)
  },
  watch: (agreement, changed) => [
    agreement.on('state', changed),
    agreement.on('decision', changed),
  ],
  read: ({ state, error, members, canVote }) => ({ state, error, members, canVote }),
  isReadableWhenClosed: true,
}

/**
 * Opens the agreement of a room, or that of the network, while the component is mounted. Read its
 * decisions with `useValue`.
 *
 * @example
 * const [agreement, { members }] = useAgreement<string>(room)
 * const owner = useValue(agreement, 'decision', (agreement) => agreement.get('owner')?.value)
 */
export function useAgreement<Value = unknown>(
  scope: Pending<AgreementScope>,
  options?: AgreementOptions<Value>,
): [Agreement<Value> | undefined, HandleStatus & Partial<AgreementDetails>] {
  return useHandle(AGREEMENTS, scope, UNNAMED, options as AgreementOptions) as ReturnType<
    typeof useAgreement<Value>
  >
}
