// `waypost/experimental/react`: the hook for agreements, which are experimental. It imports that
// feature when it is first used.

import type { Agreement, AgreementOptions, openAgreement } from '../agreement/index.ts'
import { loadCode, type Waypost } from '../core/index.ts'
import type { HandleKind } from './handle-kind.ts'
import type { HandleStatus, Pending } from './types.ts'
import { useHandle } from './use-handle.ts'

/**
 * What `useAgreement` accepts: a room for that room's agreement, or the client for the network-wide
 * one.
 */
type AgreementScope = Parameters<typeof openAgreement>[0] | Waypost

/** The details of an agreement that `useAgreement` returns beside it. */
type AgreementDetails = Pick<Agreement, 'members' | 'canVote'>

/** `useHandle` waits until it has a name. A scope has only one agreement, so any name will do. */
const HANDLE_NAME = 'agreement'

/** Tells `useHandle` how to open an agreement, and when to render again. */
const AGREEMENTS: HandleKind<
  AgreementScope,
  string,
  AgreementOptions,
  Agreement,
  AgreementDetails
> = {
  async open(scope, _name, options) {
    const code = await loadCode(() => import('../agreement/index.ts'))
    return code.openAgreement(scope, options)
  },
  watch: (agreement, onChange) => [
    agreement.on('state', onChange),
    agreement.on('decision', onChange),
  ],
  read: ({ state, error, members, canVote }) => ({ state, error, members, canVote }),
  // The hook keeps returning a closed agreement, so that its decisions can still be shown.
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
  const [agreement, status] = useHandle(AGREEMENTS, scope, HANDLE_NAME, options as AgreementOptions)
  return [agreement as Agreement<Value> | undefined, status]
}
