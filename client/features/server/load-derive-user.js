// This file is JavaScript, so that a Worker which imports `waypost/server` can be type-checked
// without the browser's types, which the client needs.

export const loadDeriveUser = () => import('./member/derive-user.ts')
