// Implements `openDag`, which checks its arguments and returns a *handle*: the caller's own object,
// with its own listeners and `close`. All handles for the same DAG share one `SharedDag`
// (shared-dag.ts), which does the work.

import { HOUR_MS } from '../../../protocol/core/base/units.ts'
import { changesMembership } from '../../../protocol/experimental/agreement/keys.ts'
import {
  checkDuration,
  checkOptions,
  getFeatureHost,
  type Handle,
  type OpenHandle,
  openHandle,
} from '../../host/index.ts'
import { type Agreement, getAgreementAccess } from '../agreement/index.ts'
import type { Dag, DagEvents, DagOptions } from './api.ts'
import { SharedDag } from './shared-dag.ts'

/** The part of an agreement that does not depend on the type of its values. */
export type AnyAgreement = Pick<Agreement, 'id' | 'members' | keyof Handle>

/** What a DAG adds to the members that every handle has. */
type DagMethods = Omit<Dag, keyof Handle>

/**
 * Opens one of an agreement's DAGs, and resolves once it has caught up with the newest decision.
 * Only members can read it and append to it.
 *
 * @example
 * const seats = await openDag<string, string>(agreement, 'seats', {
 *   apply: ({ author, value }, data) => !data.has(value) && Boolean(data.set(value, author)),
 * })
 * // Rejects with `declined` if another member's vertex for this seat comes first.
 * await seats.append('12A')
 */
export async function openDag<Value = unknown, Entry = unknown>(
  agreement: AnyAgreement,
  name: string,
  options: DagOptions<Value, Entry> = {},
): Promise<Dag<Value, Entry>> {
  const access = getAgreementAccess(agreement, 'openDag')
  const untypedOptions = options as DagOptions
  checkArguments(name, untypedOptions)

  const { validate, apply, batchMs, timeoutMs, signal } = options
  const host = getFeatureHost(access.waypost, 'dag')

  const handle = await openHandle<DagEvents, SharedDag, DagMethods>(host, {
    title: `the DAG '${name}'`,
    key: `${agreement.id}/${name}`,
    events: ['vertex', 'final', 'checkpoint'],
    limits: { timeoutMs, signal },
    settings: { validate, apply, batchMs }, // All handles of the DAG must agree on these.
    parent: agreement,
    create: (resource) => SharedDag.start(host, access, resource, { ...untypedOptions, name }),
    api: (dag, newHandle) => {
      followAgreement(dag, agreement as Agreement, newHandle)
      return createMethods(dag, newHandle)
    },
  })

  return handle as Dag<Value, Entry>
}

function checkArguments(name: string, options: DagOptions): void {
  if (typeof name !== 'string' || !/^[\w ./:-]{1,100}$/.test(name)) {
    throw new TypeError('openDag: the name must have 1 to 100 letters, digits, spaces or _./:-')
  }

  checkOptions('openDag', options, ['validate', 'apply', 'batchMs', 'timeoutMs', 'signal'])
  const { validate, apply, batchMs } = options
  checkDuration('openDag: batchMs', batchMs, HOUR_MS)

  if ([validate, apply].some((rule) => rule !== undefined && typeof rule !== 'function')) {
    throw new TypeError('openDag: validate and apply must be functions')
  }
}

/**
 * Tells the DAG when the agreement's members or connection change, until `handle` closes. This runs
 * for every handle, because each may have been opened with a different `agreement` object, and any
 * of those may close first.
 */
function followAgreement(
  dag: SharedDag,
  agreement: Agreement,
  handle: OpenHandle<DagEvents>,
): void {
  const onDecision = ({ key }: { key: string }) => {
    if (changesMembership(key)) {
      dag.updateMembers()
    }
  }

  handle.addCleanup(agreement.on('decision', onDecision))
  handle.addCleanup(agreement.on('state', () => dag.mirrorConnectionState(agreement)))
  dag.mirrorConnectionState(agreement)
}

function createMethods(dag: SharedDag, handle: OpenHandle<DagEvents>): DagMethods {
  return {
    get data() {
      return dag.data
    },
    get checkpoint() {
      return dag.checkpointNumber
    },
    get pending() {
      return dag.pendingCount
    },
    history: () => dag.history(),
    // `guard` makes a call reject if this handle is closed, or closes while the call is pending.
    append: (value, options) =>
      handle.guard('append', options, async (guardedOptions) => {
        checkOptions('append', guardedOptions, ['timeoutMs', 'signal'])
        return dag.append(value, guardedOptions)
      }),
  }
}
