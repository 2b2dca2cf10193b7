//! What the cache keeps and evicts.

use proptest::collection::vec;
use proptest::prelude::*;

use super::*;
use crate::engine::record::RecordRef;
use crate::format::RECORD_HEAD_SIZE;
use crate::seq::Seq;

fn data_of(place: RecordRef) -> Vec<u8> {
    let mut data = [place.seq().get() as u8, 1, 2].repeat(place.bytes() as usize / 3 + 1);
    data.truncate(place.bytes() as usize);
    data
}

/// Adds a batch of records of these lengths, after those in `places`.
fn push(batch_cache: &mut BatchCache, places: &mut Vec<RecordRef>, lens: &[u32], written: u64) {
    let (offset, mut payload) = (places.len() as u64 % 7 * 4096, Vec::new());
    for &len in lens {
        let seq = Seq::new(places.len() as u64 + 1);
        let place = RecordRef::new(seq, Seq::FIRST, offset + payload.len() as u64, len);
        payload.extend([0xff; RECORD_HEAD_SIZE]);
        payload.extend_from_slice(&data_of(place));
        places.push(place);
    }
    batch_cache.push(places.len() as u64, offset, &payload, written);
}

fn get(batch_cache: &BatchCache, place: RecordRef) -> Option<Vec<u8>> {
    let (seq, mut data) = (place.seq().get(), Vec::new());
    while data.len() < place.bytes() as usize {
        let bytes =
            batch_cache.bytes_at(seq, place.offset() + (RECORD_HEAD_SIZE + data.len()) as u64)?;
        data.extend_from_slice(&bytes[..bytes.len().min(place.bytes() as usize - data.len())]);
    }
    Some(data)
}

/// Some are longer than two blocks.
fn lens() -> impl Strategy<Value = u32> {
    prop_oneof![9 => 1..9000_u32, 1 => 1..150_000_u32]
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..Default::default() })]

    #[test]
    fn eviction_is_oldest_first_and_spares_unwritten_batches(
        limit in prop_oneof![Just(0), 0..8 * BLOCK_BYTES],
        batches in vec((vec(lens(), 1..4), 0..8_u64), 1..30),
    ) {
        let (mut batch_cache, mut places, mut written) = (BatchCache::new(1, limit), Vec::new(), 0);
        for (lens, progress) in batches {
            written = (written + progress).min(places.len() as u64);
            push(&mut batch_cache, &mut places, &lens, written);
            prop_assert!(batch_cache.first_seq <= written + 1);
            let is_within = batch_cache.blocks.len() * BLOCK_BYTES <= limit;
            prop_assert!(is_within || batch_cache.batches[0].last_seq > written);
            let gone = &places[..batch_cache.first_seq as usize - 1];
            let all_bytes: usize = places.iter().map(|place| place.bytes() as usize).sum();
            prop_assert!(gone.is_empty() || all_bytes + 2 * BLOCK_BYTES > limit);
            for &place in &places {
                let kept = (place.seq().get() >= batch_cache.first_seq).then(|| data_of(place));
                prop_assert!(get(&batch_cache, place) == kept, "{place:?}");
            }
        }
    }
}
