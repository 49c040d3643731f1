// The chunk that sends the reports for the dashboard and the health API. Every client loads it.

export { startReports as open } from '../features/monitoring/index.ts'
