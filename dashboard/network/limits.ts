// Limits on the dashboard's requests.

/** How often the dashboard asks for data that events do not have: history, links and queues. */
export const DASHBOARD_ASKS_MS = 30_000
