// The entry point of `waypost/experimental/dag`. A DAG is a shared log whose entries, the
// *vertices*, are signed changes that refer to earlier ones. The members of an agreement append
// vertices without waiting for a vote. The *validators*, which are the members who vote, then make
// them final in batches, so that everyone applies them in the same order. Each batch is one
// decision of the agreement, and is called a *checkpoint*.
//
// `openDag` returns a handle. All handles for the same DAG share one `OpenDag` (open-dag.ts), which
// does the work. `openNetworkState` uses a DAG to record the network's topology
// (topology-reporter.ts).

import { changesMembership } from '../../protocol/agreement/keys.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { HOUR_MS } from '../../protocol/core/base/units.ts'
import { applyChange, isValidChange } from '../../protocol/dag/network-state.ts'
import { type Agreement, getAgreementAccess } from '../agreement/index.ts'
import {
  type CallOptions,
  checkDuration,
  checkOptions,
  type FeatureHost,
  getFeatureHost,
  type Handle,
  type OpenHandle,
  oncePer,
  openHandle,
  type Resource,
} from '../core/index.ts'
import type { Dag, DagEvents, DagOptions, NetworkState, NetworkStateOptions } from './api.ts'
import { OpenDag } from './open-dag.ts'
import { TopologyReporter } from './topology-reporter.ts'

export type { NetworkNode, TopologyChange } from '../../protocol/dag/network-state.ts'
export type {
  Dag,
  DagEvents,
  DagOptions,
  FinalVertex,
  NetworkState,
  NetworkStateOptions,
  VerifiedVertex,
  Vertex,
} from './api.ts'
export { verifyVertex } from './vertices.ts'

/** Matches an agreement whatever the type of its values, on which its other methods depend. */
type AnyAgreement = Pick<Agreement, 'id' | 'members' | keyof Handle>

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
  if (typeof name !== 'string' || !/^[\w ./:-]{1,100}$/.test(name)) {
    throw new TypeError('openDag: the name must have 1 to 100 letters, digits, spaces or _./:-')
  }

  checkOptions('openDag', options, ['validate', 'apply', 'batchMs', 'timeoutMs', 'signal'])
  const { validate, apply, batchMs } = options
  checkDuration('openDag: batchMs', batchMs, HOUR_MS)

  if ([validate, apply].some((rule) => rule !== undefined && typeof rule !== 'function')) {
    throw new TypeError('openDag: validate and apply must be functions')
  }

  const host = getFeatureHost(access.waypost, 'dag')

  /** Runs once for each DAG, when its first handle opens. */
  const create = (resource: Resource<DagEvents>) => {
    const dag = new OpenDag(access, host, resource, { ...(options as DagOptions), name })
    routeMessagesTo(host, dag, resource.closed)
    resource.timeoutError = () => openTimeoutError(name)

    return dag.start()
  }

  /** Runs for each handle. */
  const api = (dag: OpenDag, handle: OpenHandle<DagEvents>) => {
    followAgreement(dag, agreement as Agreement, handle)
    return createMethods(dag, handle)
  }

  const dag = await openHandle<DagEvents, OpenDag, Omit<Dag, keyof Handle>>(host, {
    title: `the DAG '${name}'`,
    key: `${agreement.id}/${name}`,
    events: ['vertex', 'final', 'checkpoint'],
    limits: options, // Their `timeoutMs` and `signal` limit the opening.
    settings: { validate, apply, batchMs }, // All handles of the DAG must agree on these.
    parent: agreement,
    create,
    api,
  })

  return dag as Dag<Value, Entry>
}

/** Holds a client's open DAGs. Each gets all messages, and ignores those that are not its own. */
const getMessageReceivers = oncePer((host: FeatureHost) => {
  const dags = new Set<OpenDag>()

  host.peers.onMessage((from, bytes) => {
    for (const dag of dags) {
      dag.receive(from, bytes)
    }
  })

  return dags
})

function routeMessagesTo(host: FeatureHost, dag: OpenDag, closed: AbortSignal): void {
  const receivers = getMessageReceivers(host)
  receivers.add(dag)
  closed.addEventListener('abort', () => receivers.delete(dag))
}

/**
 * Keeps the DAG informed of the agreement's members and connection. Each handle does this for
 * itself, because the agreement handle that the first one was opened with may close before the
 * rest.
 */
function followAgreement(dag: OpenDag, agreement: Agreement, handle: OpenHandle<DagEvents>): void {
  const onDecision = ({ key }: { key: string }) => {
    if (changesMembership(key)) {
      dag.updateMembers()
    }
  }

  handle.addCleanup(agreement.on('decision', onDecision))
  handle.addCleanup(agreement.on('state', () => dag.mirrorConnectionState(agreement)))
  dag.mirrorConnectionState(agreement)
}

function createMethods(dag: OpenDag, handle: OpenHandle<DagEvents>): Omit<Dag, keyof Handle> {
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

function openTimeoutError(name: string): WaypostError {
  const problem = `no member has supplied the newest state of the DAG '${name}'`
  return new WaypostError('timeout', problem, {
    hint: 'Only members can read a DAG, and the edge does not store it. A validator must have it open.',
  })
}

/**
 * Opens the DAG `waypost/network`, in which the members record which of them are online and which
 * links they have. This node then reports its own links, so all members learn the topology.
 *
 * @example
 * const network = await openNetworkState(agreement, { capabilities: ['relay'] })
 * network.on('final', ({ value, isAccepted }) => isAccepted && console.log(value.type, value.peer))
 */
export async function openNetworkState(
  agreement: AnyAgreement,
  options: NetworkStateOptions = {},
): Promise<NetworkState> {
  const access = getAgreementAccess(agreement, 'openNetworkState')
  checkOptions('openNetworkState', options, ['capabilities', 'timeoutMs', 'signal'])

  const { capabilities = [], ...limits } = options
  const host = getFeatureHost(access.waypost, 'dag')
  const { self } = host

  const announcement = { type: 'node-joined', peer: self.id, capabilities } as const
  if (!isValidChange({ author: self.id, value: announcement })) {
    throw new TypeError(
      'openNetworkState: capabilities must be strings, of up to 900 bytes in total',
    )
  }

  const rules = { validate: isValidChange, apply: applyChange }
  const dag = await openDag(agreement, 'waypost/network', { ...limits, ...rules })

  const reporter = new TopologyReporter(host, access, dag, announcement)

  const leave = async (callOptions?: CallOptions) => {
    reporter.stop()

    try {
      await dag.append({ type: 'node-left', peer: self.id, isGraceful: true }, callOptions)
    } finally {
      await dag.close()
    }
  }

  return Object.assign(dag, { leave })
}
