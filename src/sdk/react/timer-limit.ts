// The longest delay that `setTimeout` supports, about 24 days.
export const maxTimerMs = 2 ** 31 - 1
