// Implements `openDag`, which checks its arguments and returns a *handle*: the caller's own object,
// with its own listeners and `close`. All handles for the same DAG share one `SharedDag`
// (shared-dag.ts), which does the work.

import { HOUR_MS } from '../../../protocol/core/base/units.ts'
import { changesMembership } from '../../../protocol/features/agreement/keys.ts'
import { createAppendId } from '../../../protocol/features/dag/crypto/wire.ts'
import {
  checkDuration,
  checkOptions,
  type FeatureHandle,
  getFeatureHost,
  type Handle,
  type SharedResource,
  shareResource,
} from '../../host/index.ts'
import { type Agreement, getOpenAgreement } from '../agreement/index.ts'
import type { AppendOptions, Dag, DagEvents, DagOptions } from './api.ts'
import { SharedDag } from './shared-dag.ts'
import { parseAppendId } from './vertices.ts'

/** The part of an agreement that does not depend on the type of its values. */
export type AnyAgreement = Pick<Agreement, 'id' | 'members' | keyof Handle>

/** What a DAG adds to the members that every handle has. */
type DagMethods = Omit<Dag, keyof Handle>

type SharedHandle = FeatureHandle<DagEvents, SharedDag>

const EVENTS = ['vertex', 'final', 'checkpoint'] as const
const NO_DATA: ReadonlyMap<string, never> = new Map<string, never>()

/**
 * Opens one of an agreement's DAGs, and returns its handle at once. It is ready once it has caught
 * up with the newest decision. It keeps trying through outages, and closes with the agreement. Only
 * members can read it and append to it.
 *
 * @example
 * const seats = openDag<string, string>(agreement, 'seats', {
 *   apply: ({ author, value }, data) => !data.has(value) && Boolean(data.set(value, author)),
 * })
 * // Rejects with `declined` if another member's append for this seat comes first.
 * await seats.append('12A')
 */
export function openDag<Value = unknown, Entry = unknown>(
  agreement: AnyAgreement,
  name: string,
  options: DagOptions<Value, Entry> = {},
): Dag<Value, Entry> {
  const { waypost } = getOpenAgreement(agreement, 'openDag')
  checkArguments(name, options as DagOptions)

  // Another caller may have the DAG open, while this one has yet to check that its agreement is
  // the expected one. So its handle only mirrors a shared one, which we open after that check.
  const handle = shareResource<DagEvents, SharedHandle>(waypost, {
    title: `the DAG '${name}'`,
    key: Symbol(),
    events: EVENTS,
    parent: agreement,
    hasOwnState: true,
    start: (resource) => {
      const shared = shareDag(agreement, name, options as DagOptions)
      resource.onEnd = (error) => shared.close(error)
      return shared
    },
    attach: (shared, { resource }) => mirror(shared, resource),
  })

  return handle.expose(createMethods(handle), options) as Dag<Value, Entry>
}

function shareDag(agreement: AnyAgreement, name: string, options: DagOptions): SharedHandle {
  const { waypost, name: roomName, shared, getAccess } = getOpenAgreement(agreement, 'openDag')
  const { validate, apply, batchMs } = options

  return shareResource<DagEvents, SharedDag>(waypost, {
    title: `the DAG '${name}'`,
    key: `dag ${JSON.stringify([roomName, name])}`,
    events: EVENTS,
    settings: { validate, apply, batchMs }, // All handles of the DAG must agree on these.
    parent: shared,
    start: (resource) =>
      new SharedDag(getFeatureHost(waypost, 'dag'), getAccess(), resource, { ...options, name }),
    attach: (dag, { signal }) =>
      agreement.on('decision', ({ key }) => changesMembership(key) && dag.updateMembers(), {
        signal,
      }),
    load: (dag) => dag.restoreAndCatchUp(),
  })
}

/** Passes the shared DAG's events and state on to one caller. */
function mirror(shared: SharedHandle, own: SharedResource<DagEvents>): void {
  shared.listeners.add('vertex', (vertex) => own.emit('vertex', vertex))
  shared.listeners.add('final', (vertex) => own.emit('final', vertex))
  shared.listeners.add('checkpoint', (checkpoint) => own.emit('checkpoint', checkpoint))

  own.timeoutError = (timeoutMs) => shared.resource.timeoutError?.(timeoutMs)
  shared.follow(own.closed, ({ state, error, isReady }) =>
    state === 'closed' ? own.end(error) : own.setState(state, error, isReady),
  )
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

function createMethods(handle: FeatureHandle<DagEvents, SharedHandle>): DagMethods {
  const findDag = () => handle.instance?.instance

  const append = async (id: string, value: unknown, options: AppendOptions | undefined) => {
    const appendId = parseAppendId(id)
    const appended = handle.preserve(value, 'value')

    return handle.call('append', options, (shared, guardedOptions) => {
      checkOptions('append', guardedOptions, ['id', 'timeoutMs', 'signal'])
      return (shared.instance as SharedDag).appender.append(appendId, appended, guardedOptions)
    })
  }

  const createId = () => {
    const timeMs = findDag()?.appender.nextAppendTimeMs() ?? Date.now()
    return createAppendId(timeMs, (nonce) => crypto.getRandomValues(nonce)).text
  }

  return {
    get data() {
      return findDag()?.data ?? NO_DATA
    },
    append(value, options) {
      const id = options?.id ?? createId()
      return Object.assign(append(id, value, options), { id })
    },
  }
}
