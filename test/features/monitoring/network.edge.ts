// Helpers for edge tests of a network whose members send reports.

import { env } from 'cloudflare:workers'
import type { MetricsService } from '../../../durable-objects/features/monitoring/metrics-service.ts'
import { serviceClient, serviceObjectName } from '../../../protocol/core/edge/service-object.ts'
import { encodeFeatureMessage } from '../../../protocol/core/wire/feature-message.ts'
import {
  type ClientReport,
  encodeReport,
} from '../../../protocol/features/monitoring/client-report.ts'
import { linkMetrics } from '../../../protocol/features/monitoring/links.ts'
import { deployedWith } from '../../rooms/signaling-room/rooms.edge.ts'
import { fetchEdge } from '../../support/edge/request.ts'
import type { RoomSocket } from '../../support/edge/socket.ts'
import type { summaryOf } from './summaries.ts'

const { SERVICE_OBJECTS } = env as unknown as { readonly SERVICE_OBJECTS: DurableObjectNamespace }

export const EVERY_MS = 1_000
export const ADMIN_TOKEN = 'A'.repeat(43)
export const asAdmin = { headers: { Authorization: `Bearer ${ADMIN_TOKEN}` } }

/**
 * Runs a test with a reporting interval of one second. Only administrators see the details of the
 * network.
 */
export function withMonitoring<T>(run: () => Promise<T>, settings = {}): Promise<T> {
  return deployedWith(
    { REPORT_EVERY_MS: EVERY_MS, NETWORK_VIEW: 'admin', ADMIN_TOKEN, ...settings },
    run,
  )
}

export const metricsObject = () => SERVICE_OBJECTS.getByName(serviceObjectName('metrics', ''))
export const service = serviceClient<MetricsService>(env as never, 'metrics')

/** Reports to the metrics service as a room would. */
export function reportRoom(
  network: string,
  { name, detail, counts }: ReturnType<typeof summaryOf>,
): Promise<void> {
  const gauges = detail.size === 0 ? undefined : { ...linkMetrics(detail), size: detail.size }
  return service.report({ kind: 'room', network, name }, { gauges, detail, counts }, 'local')
}

const SILENT: ClientReport = { native: true, delivered: 0, failed: 0, links: [] }

export function reportFrame(said: ClientReport): Uint8Array {
  return encodeFeatureMessage({ feature: 'network', bytes: encodeReport(said) })
}

export function report(member: RoomSocket, said: Partial<ClientReport> = {}): void {
  member.sendBytes(reportFrame({ ...SILENT, ...said }))
}

export const linkTo = (address: number, direct: boolean, roundTripMs?: number) => ({
  address,
  direct,
  roundTripMs,
})

// Each test checks the fields that it needs.
type Body = Record<string, unknown>

export async function health(network: string): Promise<Body> {
  return (await fetchEdge(`/network/health?network=${network}`)).body as unknown as Body
}

export interface ShownTopology {
  readonly peers: readonly {
    id: string
    region: string
    rooms: number[]
    sinceMs: number
    native?: boolean
  }[]
  readonly rooms: readonly { id: number; name: string | null; members: number; region: string }[]
  readonly links: readonly {
    a: number
    b: number
    path: string
    rttMs: number | null
    oneSided?: boolean
  }[]
  readonly truncated: boolean
}

export async function topology(
  network: string,
  query = '',
  init: RequestInit = {},
): Promise<ShownTopology> {
  return (await fetchEdge(`/network/topology?network=${network}${query}`, init))
    .body as unknown as ShownTopology
}
