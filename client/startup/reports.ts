// The chunk that sends the reports for the dashboard and the health API. A client loads it with its
// first room.

export { startReports as open } from '../features/monitoring/index.ts'
