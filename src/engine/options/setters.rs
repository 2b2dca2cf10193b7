//! The options of the engine in the builders of the other logs, under the same names.

/// Defines the setters that all builders have, and those that are listed. The builder needs a
/// method `engine`, which changes its [`Builder`](crate::Builder).
macro_rules! engine_setters {
    (@each $($(#[$doc:meta])* $name:ident($value:ident: $type:ty);)*) => {$(
        $(#[$doc])*
        #[doc = concat!(
            " See [`Builder::", stringify!($name), "`](crate::Builder::", stringify!($name), ")."
        )]
        pub fn $name(self, $value: $type) -> Self {
            self.engine(|engine| engine.$name($value))
        }
    )*};
    ($($own:tt)*) => {
        $crate::engine_setters! { @each
            $($own)*
            /// The I/O backend.
            backend(kind: $crate::BackendKind);
            /// How a batch becomes durable.
            strategy(strategy: Option<$crate::Strategy>);
            /// Whether io_uring writes bypass the page cache.
            direct_io(direct: bool);
            /// Whether a batch is held for appenders that are expected back.
            gather(gather: bool);
            /// Whether a thread may write its batch itself.
            inline(inline: bool);
            /// The most bytes of a batch.
            batch_bytes(bytes: usize);
            /// The memory for records that are not written yet.
            queue_bytes(bytes: usize);
            /// The number of batches that may be in flight at once.
            queue_depth(depth: usize);
            /// How segments are preallocated.
            preallocate(blocks: Option<$crate::Blocks>);
            /// The bytes of the first segment after opening.
            first_segment_bytes(bytes: u64);
            /// The number of segments that are prepared ahead of the active one.
            spare_segments(count: usize);
            /// After what pause the log notes how far it is durable.
            note_after(pause: Option<std::time::Duration>);
            /// A label of your own.
            label(label: [u8; $crate::LABEL_BYTES]);
        }
    };
}

pub(crate) use engine_setters;
