// The panels that features add to the Network page.

export { PrivatePanel } from './private/panel.ts'
export { TopicsPanel } from './topics/panel.ts'
