// The panels that features add to the Network page.

export { PrivatePanel } from './experimental/private/panel.tsx'
export { TopicsPanel } from './topics/panel.tsx'
