test('the adapters work', require('./orms.cjs').main);
