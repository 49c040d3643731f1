// The entry point of `waypost/experimental/dag`. A DAG is a shared log whose entries, the
// *vertices*, are signed changes that refer to earlier ones. The members of an agreement append
// vertices without waiting for a vote. The *validators*, which are the members who vote, then make
// them final in batches, so that everyone applies them in the same order. Each batch is one
// decision of the agreement, and is called a *checkpoint*.
//
// `openDag` returns a handle on an `OpenDag` (open-dag.ts), and `verifyVertex` checks a proof
// offline. `openNetworkState` uses a DAG to record the network's topology (topology-reporter.ts).

import * as t from '../../protocol/core/base/codec.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { HOUR_MS } from '../../protocol/core/base/units.ts'
import * as wire from '../../protocol/dag/crypto/wire.ts'
import { applyChange, isValidChange } from '../../protocol/dag/network-state.ts'
import { type Agreement, getAgreementAccess, verifyDecision } from '../agreement/index.ts'
import {
  type CallOptions,
  checkDuration,
  checkOptions,
  type FeatureHost,
  getFeatureHost,
  type Handle,
  oncePer,
  openHandle,
} from '../core/index.ts'
import { openSuite } from '../core/internals.ts'
import type {
  Dag,
  DagEvents,
  DagOptions,
  NetworkState,
  NetworkStateOptions,
  VerifiedVertex,
} from './api.ts'
import { agreementKey, OpenDag, toPublicVertex } from './open-dag.ts'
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
  return openHandle<DagEvents, OpenDag, Omit<Dag, keyof Handle>>(host, {
    title: `the DAG '${name}'`,
    key: `${agreement.id}/${name}`,
    events: ['vertex', 'final', 'checkpoint'],
    limits: options,
    settings: { validate, apply, batchMs },
    parent: agreement,
    create: (resource) => {
      const dag = new OpenDag(access, host, resource, { ...(options as DagOptions), name })
      getOpenDags(host).add(dag)
      resource.closed.addEventListener('abort', () => getOpenDags(host).delete(dag))
      resource.timeoutError = () => openTimeoutError(name)

      return dag.start()
    },
    api: (dag, handle) => {
      const { on } = agreement as Agreement
      const onDecision = ({ key }: { key: string }) => {
        const changesMembers = key === 'members' || key.startsWith('ban/')
        if (changesMembers) {
          dag.updateMembers()
        }
      }

      handle.addCleanup(on('decision', onDecision))
      handle.addCleanup(on('state', () => dag.adoptState(agreement)))
      dag.adoptState(agreement)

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
        append: (value, callOptions) =>
          handle.guard('append', callOptions, async (guarded) => {
            checkOptions('append', guarded, ['timeoutMs', 'signal'])
            return dag.append(value, guarded)
          }),
      }
    },
  }) as Promise<Dag<Value, Entry>>
}

function openTimeoutError(name: string): WaypostError {
  const problem = `no member has supplied the newest state of the DAG '${name}'`
  return new WaypostError('timeout', problem, {
    hint: 'Only members can read a DAG, and the edge does not store it. A validator must have it open.',
  })
}

/**
 * Verifies offline that a vertex is final in the named DAG of the agreement with this id. Check
 * `isAccepted` to see whether it took effect.
 *
 * @throws {WaypostError} `unverified` if the proof is invalid.
 * @example
 * const { author, value, isAccepted } = await verifyVertex(vertex.proof, agreement.id, 'seats')
 */
export async function verifyVertex<Value = unknown>(
  proof: Uint8Array,
  id: string,
  name: string,
): Promise<VerifiedVertex<Value>> {
  if (!(proof instanceof Uint8Array)) {
    throw new TypeError('verifyVertex: the proof must be a Uint8Array')
  }

  const invalidProof = () => new WaypostError('unverified', 'the proof is not valid for this DAG')

  const parts = t.tryDecode(wire.PROOF, proof.slice())
  if (parts === undefined) {
    throw invalidProof()
  }

  // The proof has three parts: a decision of the agreement, the ordered list of a batch's vertices,
  // and the vertex itself. The decision must contain the hash of the list, and the list must
  // contain the vertex.
  const decision = await verifyDecision(parts.decision, id)
  const isForThisDag = decision.key === agreementKey(name)
  const summary = isForThisDag ? wire.decodeValue(wire.SUMMARY, decision.value) : undefined
  if (summary?.order !== wire.computeDigest(parts.order)) {
    throw invalidProof()
  }

  const vertex = await wire.checkVertex(await openSuite(), wire.deriveScope(id, name), parts.vertex)
  const order = t.tryDecode(wire.ORDER, parts.order) ?? []
  const index = order.findIndex((entry) => entry.id === vertex?.id)
  if (vertex === undefined || index < 0) {
    throw invalidProof()
  }

  const position = { ...order[index], checkpoint: summary.number, index }
  return { ...toPublicVertex(vertex), ...position } as VerifiedVertex<Value>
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

/** Returns a client's open DAGs, all of which get its messages. */
const getOpenDags = oncePer((host: FeatureHost) => {
  const dags = new Set<OpenDag>()

  host.peers.onMessage((from, bytes) => {
    for (const dag of dags) {
      dag.receive(from, bytes)
    }
  })

  return dags
})
